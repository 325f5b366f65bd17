"""Cluster images are published, listed and named by services, each team its own."""

from typing import Any

from cluster.rbac import CALLER, Caller, UserRole
from cluster.values.cluster_images import reference_of
from cluster.values.stack_label import STACK
from tests.unit.api.manager import Api, service_body

DIGEST = f"sha256:{'1' * 64}"
SHOP, BLOG = (reference_of(stack, "web", DIGEST) for stack in ("shop", "blog"))
ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
ARM = {"Architecture": "arm64", "OS": "linux"}


def publication(stack: str, node_id: str = "founder") -> dict[str, Any]:
    sizes = {"Size": 5, "ManifestSize": 3, "Port": 7946}
    return {"Stack": stack, "Service": "web", "Digest": DIGEST, "Platform": ARM, "NodeId": node_id, **sizes}


def body(image: str) -> dict[str, Any]:
    return service_body("shop_web", Labels={STACK: "shop"}, TaskTemplate={"ContainerSpec": {"Image": image}})


async def test_a_team_publishes_sees_and_runs_only_its_own_images(api: Api) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "ann", "Role": "deployer", "Stacks": ["shop"]})
    assert (await api("POST", "/shoal/images/publish", publication("blog"), **ANN))[0] == 403
    await api.ok("POST", "/shoal/images/publish", publication("shop"), **ANN)
    refusal = await api("POST", "/services/create", body(BLOG), **ANN)
    await api.ok("POST", "/shoal/images/publish", publication("blog"))
    assert await api("POST", "/services/create", body(BLOG), **ANN) == refusal
    assert refusal[0] == 403
    assert (await api("GET", f"/shoal/images/inspect?reference={BLOG}", **ANN))[0] == 404
    await api.ok("POST", "/services/create", body(SHOP), **ANN)
    (seen,) = await api.ok("GET", "/shoal/images", **ANN)
    assert (seen["Reference"], seen["Services"]) == (SHOP, ["shop_web"])
    records = await api.ok("GET", "/shoal/audit")
    assert [each["User"] for each in records if each["Name"] == SHOP] == ["ann"]


async def test_an_image_s_volumes_are_recorded_with_it(api: Api) -> None:
    await api.ok("POST", "/shoal/images/publish", publication("shop") | {"Volumes": ["/data"]})
    await api.ok("POST", "/shoal/images/publish", publication("blog"))
    listed = await api.ok("GET", "/shoal/images")
    assert {each["Reference"]: each["Volumes"] for each in listed} == {SHOP: ["/data"], BLOG: None}


async def test_a_service_needs_an_image_that_exists_and_gets_its_platform(api: Api) -> None:
    assert "is not in the cluster" in (await api("POST", "/services/create", body(SHOP)))[1]["message"]
    assert (
        "must include a digest"
        in (await api("POST", "/services/create", body(SHOP.partition("@")[0])))[1]["message"]
    )
    await api.ok("POST", "/shoal/images/publish", publication("shop"))
    await api.ok("POST", "/services/create", body(SHOP))
    stored = await api.ok("GET", "/services/shop_web")
    assert stored["Spec"]["TaskTemplate"]["Placement"]["Platforms"] == [ARM]


async def test_removing_the_node_with_the_last_copy_takes_force_and_says_what_is_lost(api: Api) -> None:
    await api.node("w1", "worker")
    api.manager.left.add("w1")
    await api.ok("POST", "/shoal/images/publish", publication("shop", "w1"))
    await api.ok("POST", "/services/create", body(SHOP))
    assert (
        "worker has the last copy of shoal.internal/shop/web"
        in (await api("DELETE", "/nodes/w1"))[1]["message"]
    )
    (warning,) = (await api.ok("DELETE", "/nodes/w1?force=1"))["Warnings"]
    assert "last copy" in warning
    problems = (await api.ok("GET", "/shoal/overview"))["Problems"]
    assert any(
        "is not stored on any available node" in each and "`shoal deploy`" in each for each in problems
    )
    assert "is not stored on any available node" in str(
        await api.ok("GET", "/shoal/services/shop_web/explain")
    )
