"""A stack's maintenance is stored and audited, and what a node would ignore is refused."""

import pytest

from cluster.objects import AuditRecord
from cluster.rbac import UserRole
from cluster.values.stack_label import STACK
from manager.removals.lifetime import Presence, remembered
from manager.stacks.records import read_stack
from tests.unit.api.manager import Api, service_body
from tests.unit.api.users import as_

PATH = "/shoal/stacks/shop/maintenance"
ROUTED = {STACK: "shop", "shoal.http.host": "a.test", "shoal.http.port": "80"}
ON = {"Enabled": True, "Message": "Back at six"}


async def create(api: Api, **fields: object) -> None:
    await api.ok("POST", "/services/create", service_body("shop_web") | {"Labels": ROUTED} | fields)


async def test_each_change_is_audited_once(api: Api) -> None:
    await create(api, EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]})
    state = await api.ok("POST", PATH, ON)
    assert state["Warnings"] == ["maintenance does not cover the published ports of shop_web: 8080"]
    await api.ok("POST", PATH, ON)
    assert await api.ok("GET", PATH) == state
    assert not (await api.ok("POST", PATH, {"Enabled": False}))["Enabled"]
    records = api.manager.store.view().all(AuditRecord)
    told = [each.differences for each in records if each.object_kind == "stack"]
    assert told == [("maintenance on: 'Back at six'",), ("maintenance off",)]
    for query, team, kinds in (
        ("", "shop", ["service"]),
        ("?maintenance=1", "shop", ["service", "stack", "stack"]),
        ("?maintenance=1", "blog", []),
    ):
        history = await api.ok("GET", f"/shoal/history{query}", **as_(UserRole.VIEWER, team))
        assert [each["Kind"] for each in history] == kinds


async def test_a_stacks_own_deployer_switches_it(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("manager.audit.records.KEPT", 1)  # so that others' records have to go
    await create(api)
    await api.service("other")
    for stranger in (as_(UserRole.VIEWER, "shop"), as_(UserRole.DEPLOYER, "blog")):
        assert (await api("POST", PATH, ON, **stranger))[0] == 403
    for enabled in (True, False):
        state = await api.ok("POST", PATH, {"Enabled": enabled}, **as_(UserRole.DEPLOYER, "shop"))
        assert state["Enabled"] is enabled
    (record,) = api.manager.store.view().all(AuditRecord)
    assert (record.user, record.differences) == ("ann", ("maintenance off",))


async def test_a_rollback_to_a_published_port_warns(api: Api) -> None:
    async def update(query: str = "") -> str:
        index = (await api.ok("GET", "/services/shop_web"))["Version"]["Index"]
        routed = service_body("shop_web") | {"Labels": ROUTED}
        return str(await api.ok("POST", f"/services/shop_web/update?version={index}{query}", routed))

    await create(api, EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]})
    await api.ok("POST", PATH, ON)
    assert "bypass" not in await update()
    assert "bypass the stack's maintenance" in await update("&rollback=previous")


async def test_it_goes_with_the_stack(api: Api) -> None:
    await create(api)
    await api.ok("POST", PATH, ON)
    view = api.manager.store.view()
    assert remembered(view, read_stack(view, "shop"), Presence.DATA).maintenance is None
    await api.ok("POST", "/shoal/stacks/shop/removal", {})
    assert not (await api.ok("GET", PATH))["Enabled"]


@pytest.mark.parametrize(("text", "times", "status"), [("é", 2000, 200), ("é", 2001, 400), ("\x1b", 1, 400)])
async def test_the_message_is_bounded_text(api: Api, text: str, times: int, status: int) -> None:
    await create(api)
    assert (await api("POST", PATH, ON | {"Message": text * times}))[0] == status
