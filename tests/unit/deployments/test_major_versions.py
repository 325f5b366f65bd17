"""A plan warns when PostgreSQL's new image cannot read the files in its volume."""

import pytest

from cluster.databases.table import POSTGRES_TOOLS
from manager.deployments.judging.major_versions import GUIDE
from tests.unit.deployments.live import Live, remove
from tests.unit.deployments.shop import db, preview


@pytest.mark.parametrize(
    ("old", "new", "volume", "advice"),
    [
        ("postgres:15", "postgres:17-alpine", "shop_data", [GUIDE]),
        ("postgres:17", "pgvector/pgvector:pg16", "shop_data", [GUIDE]),
        ("postgres:latest", "postgres:17", "shop_data", [POSTGRES_TOOLS.version]),
        ("postgres:17.6", "postgres:17.7", "shop_data", []),
        ("postgres:15", "postgres:17", "shop_new", []),
        ("mariadb:10.11", "mariadb:11.4", "shop_data", []),
    ],
)
async def test_the_plan_warns(live: Live, old: str, new: str, volume: str, advice: list[str]) -> None:
    await live.deploy(db(old))
    plan = str(await preview(live, db(new, volume=volume)))
    assert [each for each in (GUIDE, POSTGRES_TOOLS.version) if each in plan] == advice


async def test_the_data_of_a_removed_stack_keeps_its_version(live: Live) -> None:
    await live.deploy(db("postgres:15"))
    await remove(live)
    assert GUIDE in str(await preview(live, db("postgres:17")))
