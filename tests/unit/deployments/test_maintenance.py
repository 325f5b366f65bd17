"""Maintenance is refused where no visitor would see it."""

from msgspec.structs import replace

from cluster.objects import Node, Stack
from cluster.values.stack_label import STACK
from tests.unit.api.manager import service_body
from tests.unit.api.upgrades import FOURTH
from tests.unit.deployments.live import Live


async def test_maintenance_needs_a_route(live: Live) -> None:
    on = "POST", "/shoal/stacks/shop/maintenance", {"Enabled": True}
    assert (await live.api(*on))[0] == 404
    await live.api.ok("POST", "/services/create", service_body("shop_db") | {"Labels": {STACK: "shop"}})
    assert "has no HTTP route" in (await live.api(*on))[1]["message"]
    routed = {STACK: "shop", "shoal.http.host": "a.test", "shoal.http.port": "80"}
    await live.api.ok("POST", "/services/create", service_body("shop_web") | {"Labels": routed})
    await live.api.ok(*on)


async def test_maintenance_waits_for_an_upgrade(live: Live) -> None:
    async def announce(*knows: str) -> None:
        node = next(iter(live.view.all(Node)))
        description = replace(node.description, http_port=80, engine=replace(FOURTH, knows=knows))
        await live.api.manager.store.update_retrying(
            lambda tx: tx.update(replace(tx.get(Node, node.id) or node, description=description))
        )

    on = "POST", "/shoal/stacks/shop/maintenance", {"Enabled": True}
    routed = {STACK: "shop", "shoal.http.host": "a.test", "shoal.http.port": "80"}
    await live.api.ok("POST", "/services/create", service_body("shop_web") | {"Labels": routed})
    await announce(*FOURTH.knows)
    assert "would ignore maintenance pages: upgrade" in (await live.api(*on))[1]["message"]
    await announce(*FOURTH.knows, Stack.kind)
    await live.api.ok(*on)
