"""No rollback gives a team's service what has gone to another stack under the same name."""

from base64 import b64encode

import pytest

from cluster.objects import Secret, Service
from cluster.values.stack_label import STACK
from manager.acme.controller import CertificateController
from manager.versions.payloads import used_by
from tests.support.certificates import certificate
from tests.unit.api.manager import Api
from tests.unit.api.teams import ADMIN, ANN, BOB, create, payload, route, secret, service, two_teams, update

HOST, NAME = "shop.test", "acme.shop.test"
HTTPS = {**route(HOST), "shoal.http.tls": "acme"}


@pytest.fixture
async def teams(api: Api) -> Api:
    await two_teams(api)
    return api


async def issue(api: Api, key: str) -> str:
    """The name gets a new key; return the id of its secret."""
    manager = api.manager
    keeper = CertificateController(manager.store, manager.clock, manager.rng, None)
    await manager.store.update(lambda tx: keeper._keep(tx, HOST, key, "https://ca"))
    return manager.store.view().by_name(Secret, NAME).id


async def mounted_by_ann(api: Api) -> str:
    assert await create(api, service("a_web", HTTPS), ANN) == ""
    key = await issue(api, "ann's key")
    assert await create(api, service("a_mail", Secrets=[secret(NAME)]), ANN) == ""
    return key


async def hand_over(api: Api, stack: str) -> None:
    await api.ok("DELETE", "/services/a_web")
    assert await create(api, service(f"{stack}_web", HTTPS), ADMIN) == ""
    await issue(api, "the next key")


def mounts(api: Api) -> set[str]:
    return used_by(api.manager.store.view().by_name(Service, "a_mail").spec)


async def check_refused(api: Api, version: int, what: str) -> None:
    for path in ("/shoal/rollback/plan", "/shoal/rollback"):
        _, said = await api("POST", path, {"To": str(version), "Service": "a_mail"})
        assert f"a_mail cannot be rolled back: {what} no longer belongs to stack a" in said.get(
            "message", ""
        ), said
    assert api.manager.store.view().by_name(Service, "a_mail") is None


@pytest.mark.parametrize("stack", ["b", "site"])
async def test_an_admin_s_rollback_mounts_no_key_of_the_name_s_next_owner(teams: Api, stack: str) -> None:
    await mounted_by_ann(teams)
    version = teams.index
    await teams.ok("DELETE", "/services/a_mail")
    await hand_over(teams, stack)
    await check_refused(teams, version, f"secret {NAME}")


async def test_a_rollback_mounts_the_renewed_key_of_a_name_that_the_team_still_has(teams: Api) -> None:
    await mounted_by_ann(teams)
    version = teams.index
    await teams.ok("DELETE", "/services/a_mail")
    renewed = await issue(teams, "ann's next key")
    await teams.ok("POST", "/shoal/rollback", {"To": str(version), "Stack": "a"})
    assert mounts(teams) == {renewed}


async def test_the_previous_spec_comes_back_with_the_former_key(teams: Api) -> None:
    former = await mounted_by_ann(teams)
    await update(teams, "a_mail", ANN, lambda spec: spec["TaskTemplate"]["ContainerSpec"].pop("Secrets"))
    assert mounts(teams) == set()
    await hand_over(teams, "b")
    found = await teams.ok("GET", "/services/a_mail")
    path = f"/services/a_mail/update?version={found['Version']['Index']}&rollback=previous"
    await teams.ok("POST", path, found["Spec"])
    await issue(teams, "bob's renewed key")
    assert mounts(teams) == {former}


@pytest.mark.parametrize(
    ("kind", "use"),
    [
        ("secret", {"Secrets": [secret("x")]}),
        ("secret", {"labels": {**route(HOST), "shoal.http.tls": "x"}}),
        ("config", {"Configs": [{"ConfigName": "x", "File": {"Name": "k", "Mode": 292}}]}),
        ("network", {"task": {"Networks": [{"Target": "x"}]}}),
    ],
)
async def test_an_admin_s_rollback_uses_no_name_that_another_team_took(teams: Api, kind: str, use) -> None:
    data = b64encode(certificate(HOST, teams.manager.clock.now()).encode()).decode()

    def body(stack: str) -> dict:
        return {"Name": "x", "Labels": {STACK: stack}} if kind == "network" else payload("x", stack, data)

    assert await create(teams, body("a"), ANN, f"{kind}s") == ""
    assert await create(teams, service("a_mail", **use), ANN) == ""
    version = teams.index
    await teams.ok("DELETE", "/services/a_mail")
    await teams.ok("DELETE", f"/{kind}s/x")
    assert await create(teams, body("b"), BOB, f"{kind}s") == ""
    await check_refused(teams, version, f"{kind} x")
