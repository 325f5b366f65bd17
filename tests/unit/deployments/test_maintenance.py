"""Maintenance is refused where no visitor would see it."""

from cluster.values.stack_label import STACK
from tests.unit.api.manager import service_body
from tests.unit.deployments.live import Live


async def test_maintenance_needs_a_route(live: Live) -> None:
    on = "POST", "/shoal/stacks/shop/maintenance", {"Enabled": True}
    assert (await live.api(*on))[0] == 404
    await live.api.ok("POST", "/services/create", service_body("shop_db") | {"Labels": {STACK: "shop"}})
    assert "has no HTTP route" in (await live.api(*on))[1]["message"]
    routed = {STACK: "shop", "shoal.http.host": "a.test", "shoal.http.port": "80"}
    await live.api.ok("POST", "/services/create", service_body("shop_web") | {"Labels": routed})
    await live.api.ok(*on)
