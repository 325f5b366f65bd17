"""A stack of the first version keeps its order of removal, and its tasks, when its label is migrated."""

import pytest
from msgspec.structs import replace

from cluster.extensions.depends_on import depends_on
from cluster.objects import Cluster, Service, Task
from cluster.objects.formats import PREVIOUS_FORMAT
from cluster.values.stack_label import STACK
from manager.migrations.chain import migrate
from tests.unit.deployments.live import REMOVAL, Live, service

OLD = "shoal.stack.depends-on"


async def create(live: Live, name: str, image: str = "v1", **labels: str) -> None:
    spec = service(name, image, Spec={"Labels": {STACK: "shop", **labels}})["Spec"]
    await live.api.ok("POST", "/services/create", spec)
    await live.run(2)


async def upgrade(live: Live) -> None:
    await live.depose()
    (cluster,) = live.view.all(Cluster)
    await live.store.update(lambda tx: tx.update(replace(cluster, format=int(PREVIOUS_FORMAT))))
    await migrate(live.store)
    await live.elect()
    await live.run(30)


async def test_the_order_stays_and_no_task_is_restarted_or_held(live: Live) -> None:
    await create(live, "db")
    await create(live, "web", **{OLD: "db:service_completed_successfully,gone:service_healthy"})
    tasks = {each.id for each in live.view.all(Task)}
    await upgrade(live)
    assert {each.id for each in live.view.all(Task) if each.running} == tasks
    assert OLD not in live.service("web").spec.labels
    planned = await live.api.ok("POST", f"{REMOVAL}?dry-run=true", {})
    assert [each["Name"] for each in planned["Objects"]] == ["shop_web", "shop_db"]

    migrated = list(live.view.all(Service))
    await migrate(live.store)
    assert list(live.view.all(Service)) == migrated

    for replicas in (0, 2):
        web = await live.api.ok("GET", "/services/shop_web")
        scaled = web["Spec"] | {"Mode": {"Replicated": {"Replicas": replicas}}}
        await live.api.ok("POST", f"/services/shop_web/update?version={web['Version']['Index']}", scaled)
        await live.run(5)
    assert live.starts["web", "v1"] == 3


@pytest.mark.parametrize(
    ("labels", "names", "left"),
    [({OLD: "a", "shoal.depends-on": "db"}, ["db"], None), ({OLD: "a:by hand"}, [], "a:by hand")],
)
async def test_what_a_user_has_written_stays(
    live: Live, labels: dict[str, str], names: list[str], left: str | None
) -> None:
    await create(live, "db")
    await create(live, "web", **labels)
    await upgrade(live)
    stored = live.service("web").spec.labels
    assert ([each.name for each in depends_on(stored)], stored.get(OLD)) == (names, left)
