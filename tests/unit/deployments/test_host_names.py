"""A deployment's routes get their names below the base domain before the plan is made."""

import asyncio
from pathlib import Path

import yaml
from msgspec.structs import replace

from cluster.objects import Node
from cluster.objects.ingress import NodeIngress
from shoal.client.engine.requests import Engine
from shoal.deploy.implied import implied_file
from tests.unit.deployments.live import PATH, Live, service
from tests.unit.deployments.shop import preview

ROUTED = {"Labels": {"shoal.http.port": "80"}}


async def test_the_name_is_given_once_and_comes_back_with_its_release(live: Live) -> None:
    status, refusal = await live.api("POST", PATH, {"Services": [service("web", Spec=ROUTED)]})
    assert status == 400
    assert "service shop_web: " in refusal["message"]
    await live.api.ok("POST", "/shoal/ingress/update", {"Enabled": True, "Domain": "one.test"})
    assert (await live.deploy(service("web", Spec=ROUTED)))["Status"] == "deployed"
    assert [step["Action"] for step in (await preview(live, service("web", Spec=ROUTED)))["Steps"]] == [
        "keep"
    ]
    await live.api.ok("POST", "/shoal/ingress/update", {"Domain": "two.test"})
    await live.deploy(service("web", Spec=ROUTED))
    assert live.service("web").spec.labels["shoal.http.host"] == "web-shop.two.test"
    await live.roll_back()
    addresses = await live.api.ok("GET", "/shoal/stacks/shop/addresses")
    assert [each["URL"] for each in addresses["Addresses"]] == ["http://web-shop.one.test/"]
    assert addresses["Domain"] == "two.test"
    await live.api.ok("POST", "/shoal/ingress/update", {"Enabled": False})
    assert "Domain" not in await live.api.ok("GET", "/shoal/stacks/shop/addresses")


async def report(live: Live, **ingress: object) -> None:
    """Let host1 report this of its ingress."""
    node = live.view.get(Node, "host1")
    assert node is not None
    settings = NodeIngress(http_port=80, https_port=443)
    description = replace(node.description, ingress=settings, **ingress)
    await live.store.update(lambda tx: tx.update(replace(node, description=description)))


async def test_a_dockerfile_alone_loses_no_address(live: Live) -> None:
    async def addresses() -> set[str]:
        engine = Engine(f"tcp://127.0.0.1:{live.api.client.port}")
        text = await asyncio.to_thread(implied_file, engine, Path("Dockerfile"), "shop", 80)
        return {"ports", "x-shoal"} & yaml.safe_load(text)["services"]["web"].keys()

    await live.api.ok("POST", "/shoal/ingress/update", {"Enabled": True, "Domain": "one.test"})
    await report(live, http_trouble="there is no program haproxy")
    assert await addresses() == {"ports"}
    await report(live, http_trouble="", http_port=80)
    assert await addresses() == {"x-shoal"}
    await live.deploy(service("web", Spec={"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}))
    assert await addresses() == {"ports", "x-shoal"}
    await live.deploy(service("web", Spec=ROUTED))
    await report(live, http_trouble="there is no program haproxy", http_port=0)
    assert await addresses() == {"x-shoal"}


async def test_the_advice_names_why_an_enabled_ingress_does_not_serve(live: Live) -> None:
    await live.api.ok("POST", "/shoal/ingress/update", {"Enabled": True, "Domain": "one.test"})
    await report(live, http_trouble="there is no program haproxy")
    await live.deploy(service("web", Spec=ROUTED))
    (warning,) = (await live.api.ok("GET", "/shoal/stacks/shop/addresses"))["Warnings"]
    assert "On node host1: there is no program haproxy" in warning
    assert "ingress enable" not in warning
