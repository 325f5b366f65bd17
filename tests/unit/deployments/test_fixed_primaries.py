"""A plan warns before a restart that would undo a Sentinel's failover."""

import pytest

from manager.deployments.judging.fixed_primaries import GUIDE
from tests.unit.deployments.live import Json, service
from tests.unit.deployments.shop import preview

SENTINEL = "exec redis-server /tmp/sentinel.conf --sentinel"


def redis(name: str, command: str, revision: int = 1) -> Json:
    return service(name, "redis", Container={"Args": ["sh", "-c", command], "Env": [f"REV={revision}"]})


@pytest.mark.parametrize(
    ("primary", "other", "revision", "warns"),
    [
        ("first", SENTINEL, 2, True),
        ("first", SENTINEL, 1, False),
        ("first", "redis-server", 2, False),
        ('"$primary"', SENTINEL, 2, False),
    ],
)
async def test_only_a_restart_under_a_sentinel_is_warned_of(live, primary, other, revision, warns):
    command = f"redis-server --replicaof {primary} 6379"
    await live.deploy(redis("replica", command), redis("other", other))
    plan = await preview(live, redis("replica", command, revision), redis("other", other))
    assert any(GUIDE in each for each in plan["Warnings"]) == warns
