"""Every name has one owner, and a refusal tells nothing of other stacks."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import NodeDescription, Secret, Service, Task, TaskStatus, UpdateStatus
from cluster.rbac import CERTIFICATE_OF, UserRole
from cluster.spec import ContainerSpec, DriverConfig, Mount, Resources, TaskSpec, VolumeOptions
from cluster.states import TaskState, UpdateState
from cluster.values.stack_label import STACK
from cluster.volumes.replicated import volumes_of
from manager.acme.controller import CertificateController
from manager.allocator.ports import allocated
from manager.scheduler.scheduler import _makes_room
from tests.unit.api.manager import Api
from tests.unit.api.teams import (
    ADMIN,
    ANN,
    BOB,
    as_,
    create,
    new_image,
    payload,
    route,
    scale,
    secret,
    service,
    two_teams,
    update,
    volume,
)
from worker.agent.execution.container import with_owner


@pytest.fixture
async def teams(api: Api) -> Api:
    await two_teams(api)
    return api


async def test_no_guess_at_another_stack_s_secret_is_answered(teams: Api) -> None:
    await create(teams, payload("b_pw", "b", "cmlnaHQ="), BOB, "secrets")
    for path, body in (
        ("/shoal/secrets/b_pw/versions", lambda data: {"Data": data}),
        ("/shoal/versions", lambda data: {"Secrets": [{"Name": "b_pw", "Data": data}]}),
        ("/shoal/plan?check=true", lambda data: {"Secrets": [payload("b_pw", "b", data)]}),
        ("/shoal/plan", lambda data: {"Secrets": [payload("b_pw", "b", data)]}),
    ):
        assert await teams("POST", path, body("cmlnaHQ="), **ANN) == await teams(
            "POST", path, body("eA=="), **ANN
        )


@pytest.mark.parametrize(
    ("host", "path", "taken"),
    [
        ("shop.b.test", "/api", True),
        ("pay.shop.b.test", "/", True),
        ("pay.apps.b.test", "/", True),
        ("deep.pay.apps.b.test", "/", True),
        ("*.b.test", "/", True),
        ("b.test", "/", True),
        ("blog.b.test", "/", False),
        ("myshop.b.test", "/", False),
        ("test", "/", False),
        ("a.all.test", "/", False),
        ("all.test", "/a", False),
        ("all.test", "/", True),
        ("all.test", "/b/api", True),
        ("x.b.all.test", "/", True),
    ],
)
async def test_a_host_name_is_one_stack_s_with_all_below_it(
    teams: Api, host: str, path: str, taken: bool
) -> None:
    assert await create(teams, service("root_web", {**route("all.test"), "shoal.shared": "1"}), ADMIN) == ""
    assert await create(teams, service("b_web", route("shop.b.test,*.apps.b.test,b.all.test")), BOB) == ""
    assert await create(teams, service("b_part", route("all.test", "/b")), BOB) == ""
    said = await create(teams, service("a_x", route(host, path)), ANN)
    assert ("is taken" in said, bool(said)) == (taken, taken), said
    assert "b_" not in said, said


async def test_an_administrator_gives_a_team_a_name_below_another_s(teams: Api) -> None:
    await create(teams, service("b_web", route("b.test")), BOB)
    await create(teams, service("a_web", route("a.b.test")), ADMIN)
    assert await create(teams, service("a_api", route("api.a.b.test")), ANN) == ""
    assert "is taken" in await create(teams, service("b_api", route("x.a.b.test")), BOB)
    assert await create(teams, service("b_api", route("b.test", "/api")), BOB) == ""


@pytest.mark.parametrize(
    ("name", "alias", "refused"),
    [
        ("a_x", "b_web", True),
        ("a_b_web", "b_web", True),
        ("a_x", "c_web", True),
        ("a_x", "pay.example.test", True),
        ("a_x", "traefik", True),
        ("a_db", "db", False),
        ("a_my_db", "my_db", False),
        ("a_x", "a_other", False),
    ],
)
async def test_an_alias_in_a_shared_network_is_no_name_of_others(teams: Api, name, alias, refused) -> None:
    await teams.service("traefik")
    await create(teams, {"Name": "a_own", "Labels": {STACK: "a"}}, ANN, "networks")
    for network, expected in (("proxy", refused), ("a_own", False)):
        attached = {"Networks": [{"Target": network, "Aliases": [alias]}]}
        assert bool(await create(teams, service(name, task=attached), ANN)) == expected
        await teams("DELETE", f"/services/{name}")


async def test_stacks_whose_names_are_prefixes_keep_their_own(api: Api) -> None:
    shop, test = as_("ann", UserRole.DEPLOYER, "shop"), as_("bob", UserRole.DEPLOYER, "shop_test")
    assert await create(api, service("shop_test_api", Mounts=[volume("shop_test_cache")]), shop) == ""
    await api.node("n1", "h1", description=NodeDescription(volume_stacks={"shop_test_old": "shop"}))
    await api.ok("POST", "/shoal/users/create", {"Name": "bob", "Role": "deployer", "Stacks": ["shop_test"]})
    assert await update(api, "shop_test_api", shop, scale) == ""
    for name in ("shop_test_data", "shop_{{.Node.Hostname}}_data"):
        assert "may not use" in await create(api, service("shop_x", Mounts=[volume(name)]), shop)
    assert "may not use" in await create(api, service("shop_x", {"shoal.depends-on": "test_db"}), shop)
    for name in ("shop_test_cache", "shop_test_old"):
        assert "may not use" in await create(
            api, service("shop_test_x", stack="shop_test", Mounts=[volume(name)]), test
        )
    assert (
        await create(api, service("shop_test_x", stack="shop_test", Mounts=[volume("shop_test_data")]), test)
        == ""
    )


@pytest.mark.parametrize("theirs", ["host", "ingress"])
@pytest.mark.parametrize("ours", ["host", "ingress"])
async def test_a_port_of_either_mode_is_one_stack_s(teams: Api, theirs: str, ours: str) -> None:
    def port(mode: str) -> list[dict]:
        return [{"TargetPort": 80, "PublishedPort": 8070, "PublishMode": mode}]

    assert await create(teams, service("b_web", ports=port(theirs)), BOB) == ""
    said = await create(teams, service("a_x", ports=port(ours)), ANN)
    assert "port '8070' is already in use" in said
    assert "b_web" not in said


@pytest.mark.parametrize("kind", ["networks", "secrets", "configs"])
async def test_no_team_takes_the_names_that_another_stack_will_need(teams: Api, kind: str) -> None:
    assert "may not use the name c_default" in await create(teams, payload("c_default", "a"), ANN, kind)
    for name in ("a_default", "plain"):
        assert await create(teams, payload(name, "a"), ANN, kind) == ""


async def test_an_earlier_secret_of_any_name_still_gets_versions(teams: Api) -> None:
    await create(teams, payload("db_password", "a"), ADMIN, "secrets")
    assert await create(teams, service("a_x", Secrets=[secret("db_password")]), ANN) == ""
    assert (await teams.ok("POST", "/shoal/secrets/db_password/versions", {"Data": "eQ=="}, **ANN))[
        "Version"
    ] == 2


async def test_what_is_in_use_does_not_name_its_user(teams: Api) -> None:
    await create(teams, payload("a_pw", "a"), ANN, "secrets")
    attached = {"Networks": [{"Target": "proxy"}]}
    await create(teams, service("b_web", task=attached, Secrets=[secret("a_pw")]), ADMIN)
    for path in ("/secrets/a_pw", "/networks/proxy"):
        status, said = await teams("DELETE", path, **ANN)
        assert status in (400, 403)
        assert "b_web" not in said["message"]


async def test_a_subnet_is_taken_without_a_name(teams: Api) -> None:
    subnet = {"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
    await create(teams, payload("b_net", "b") | subnet, BOB, "networks")
    said = await create(teams, payload("a_net", "a") | subnet, ANN, "networks")
    assert "is taken" in said
    assert "b_net" not in said


async def test_a_team_plans_its_own_changes(teams: Api) -> None:
    await create(teams, service("b_web"), BOB)
    found = await teams.ok("POST", "/shoal/plan", {"Services": [service("a_x")]}, **ANN)
    assert "Service a_x would be created." in found["Sentences"]
    assert "b_web" not in str(found)
    assert (await teams("POST", "/shoal/plan", {"Remove": ["b_web"]}, **ANN))[0] == 404


async def test_a_secret_that_changes_hands_brings_its_new_content_to_no_team(teams: Api) -> None:
    await create(teams, payload("tls", "a"), ANN, "secrets")
    await create(teams, service("a_x", Secrets=[secret("tls")]), ANN)
    made = await teams.ok("POST", "/shoal/secrets/tls/versions", payload("tls", "monitoring", "eQ=="))
    assert made["Services"] == []


async def test_a_certificate_belongs_to_the_team_that_has_its_name(teams: Api) -> None:
    manager, name = teams.manager, "acme.auto.b.test"
    keeper = CertificateController(manager.store, manager.clock, manager.rng, None)
    acme = {**route("auto.b.test"), "shoal.http.tls": "acme"}
    await create(teams, payload(name, "a"), ADMIN, "secrets")  # as an earlier release let ann
    await create(teams, service("a_x", Secrets=[secret(name)]), ANN)
    await create(teams, service("b_web", acme), BOB)
    squatted = manager.store.view().by_name(Secret, name)
    await manager.store.update(lambda tx: keeper._keep(tx, "auto.b.test", "the key", "https://ca"))
    view = manager.store.view()
    labels = {CERTIFICATE_OF: "b", "shoal.version": "2", "shoal.acme.directory": "https://ca"}
    assert view.by_name(Secret, name).spec.labels == labels
    assert view.by_name(Service, "a_x").spec.task_template.container_spec.secrets[0].secret_id == squatted.id
    assert await create(teams, service("b_mail", Secrets=[secret(name)]), BOB) == ""
    assert "not found" in await create(teams, service("a_y", Secrets=[secret(name)]), ANN)
    assert (await teams("POST", f"/shoal/secrets/{name}/versions", {"Data": "eA=="}, **BOB))[0] == 403

    await teams.ok("DELETE", "/services/b_web")
    await create(teams, service("a_web", acme), ANN)
    secrets = keeper._look(view := manager.store.view())
    keeper._follow_owners(view, view.cluster(), secrets)
    assert keeper._handed_over == {"auto.b.test"}, "bob has seen the key"
    assert "not found" in await create(teams, service("a_y", Secrets=[secret(name)]), ANN)


async def test_a_certificate_by_acme_is_not_removed_while_a_route_serves_it(api: Api) -> None:
    await create(api, payload("acme.shop.test", ""), ADMIN, "secrets")
    await create(api, service("a_web", {**route("www.test,shop.test"), "shoal.http.tls": "acme"}), ADMIN)
    status, said = await api("DELETE", "/secrets/acme.shop.test")
    assert status == 400
    assert "in use by the following service: a_web" in said["message"]
    await api.ok("DELETE", "/services/a_web")
    await api.ok("DELETE", "/secrets/acme.shop.test")


async def test_a_team_is_not_told_for_whom_its_task_makes_room(teams: Api) -> None:
    view, ours = teams.manager.store.view(), Task(id="1", service_labels={STACK: "a"})
    for stack, named in (("a", True), ("b", False)):
        successor = Task(id="2", service_name="the_db", service_labels={STACK: stack})
        assert ("the_db" in _makes_room(view, ours, successor)) == named


async def test_tasks_are_found_by_a_label_that_they_do_not_carry(api: Api) -> None:
    await api.put(Task(id="t1", service_id=await api.service(Labels={"note": "x" * 3000})))
    assert [each["ID"] for each in await api.ok("GET", '/tasks?filters={"label":["note"]}')] == ["t1"]


async def test_two_teams_do_not_get_one_name_at_the_same_moment(teams: Api, monkeypatch) -> None:
    propose = teams.manager.store._propose

    async def slowly(tx) -> None:
        await asyncio.sleep(0.02)  # as a round of Raft lets other requests in
        await propose(tx)

    monkeypatch.setattr(teams.manager.store, "_propose", slowly)
    ours, theirs = service("a_x", route("x.test", "/api")), service("b_x", route("x.test"))
    assert (await asyncio.gather(create(teams, ours, ANN), create(teams, theirs, BOB))).count("") == 1


async def test_a_deployment_is_told_of_a_size_limit_before_anything_is_made(api: Api) -> None:
    proposal = {"Services": [service("a_x", {"note": "x" * 300_000})]}
    assert len((await api.ok("POST", "/shoal/plan?check=true", proposal))["Refusals"]) == 1


@pytest.mark.parametrize(("name", "labels"), [("shop_test_data", {STACK: "shop_test"}), ("other_x_y", {})])
def test_a_service_s_volume_is_labelled_where_its_name_could_be_of_two_stacks(
    name: str, labels: dict
) -> None:
    mount = Mount(
        type="volume", source=name, volume_options=VolumeOptions(driver_config=DriverConfig(name="shoal"))
    )
    spec = TaskSpec(container_spec=ContainerSpec(mounts=[mount]))
    task = Task(id="1", slot=1, spec=spec, service_labels={STACK: "shop_test"})
    assert dict(volumes_of(task)[name].labels) == labels
    assert (with_owner(mount, task).volume_options.labels or {}) == labels


@pytest.mark.parametrize("state", [None, *UpdateState])
async def test_names_and_room_stay_held_until_an_update_has_ended(teams: Api, state) -> None:
    def limit(mebibytes: int) -> dict:
        return {"Resources": {"Limits": {"MemoryBytes": mebibytes << 20}}}

    port = [{"TargetPort": 80, "PublishedPort": 8085}]
    await teams.ok("POST", "/shoal/quotas/a", {"Bounds": {"MemoryBytes": 64 << 20}})
    assert await create(teams, service("a_x", route("old.test"), limit(64), port), ANN) == ""
    old = teams.manager.store.view().by_name(Service, "a_x")
    await teams.put(
        Task(id="t", service_id=old.id, spec=old.spec.task_template, spec_version=old.spec_version)
    )
    assert await update(teams, "a_x", ANN, lambda spec: spec.update(service("a_x", task=limit(16)))) == ""
    if state is not None:
        new = replace(
            teams.manager.store.view().get(Service, old.id), update_status=UpdateStatus(state=state)
        )
        await teams.manager.store.update(lambda tx: tx.update(new))
    held = state not in (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
    assert bool(await create(teams, service("b_host", route("old.test")), BOB)) == held
    assert bool(await create(teams, service("b_port", ports=port), BOB)) == held
    assert bool(await create(teams, service("a_y", task=limit(48)), ANN)) == held


async def test_a_task_that_waits_for_a_port_does_not_name_its_holder(teams: Api) -> None:
    await create(teams, service("b_web"), BOB)
    await create(teams, service("a_x", ports=[{"TargetPort": 80, "PublishedPort": 8085}]), ANN)
    view = teams.manager.store.view()
    ours, theirs = view.by_name(Service, "a_x"), view.by_name(Service, "b_web")
    with pytest.raises(InvalidArgument, match="it is taken by another stack"):
        allocated(ours, ours.spec.endpoint_spec, {("tcp", 8085): theirs.id}, view)


@pytest.mark.parametrize("kind", ["secret", "config"])
async def test_a_team_goes_back_with_the_present_content_of_what_is_shared(teams: Api, kind: str) -> None:
    shared = {"Name": "common", "Labels": {"shoal.shared": "true"}, "Data": "eA=="}
    first = (await teams.ok("POST", f"/{kind}s/create", shared))["ID"]
    word = kind.capitalize()
    reference = {f"{word}ID": first, f"{word}Name": "common", "File": {"Name": "c", "Mode": 292}}
    assert await create(teams, service("a_x", **{f"{word}s": [reference]}), ANN) == ""
    version = teams.index
    await teams.ok("POST", f"/shoal/{kind}s/common/versions", {"Data": "eQ=="})
    assert await update(teams, "a_x", ANN, new_image) == ""
    await teams.ok("DELETE", f"/{kind}s/{first}")
    done = await teams.ok("POST", "/shoal/rollback", {"To": str(version), "Stack": "a"}, **ANN)
    assert [each.partition(":")[0] for each in done["Lost"]] == [
        f"Services will use the current content of {kind} common"
    ]
    assert (await teams.ok("GET", "/services/a_x"))["Spec"]["TaskTemplate"]["ContainerSpec"][
        "Image"
    ] == "web:1"


async def test_a_plan_says_that_others_make_room_without_naming_them(teams: Api) -> None:
    await teams.node(
        "n1", "h1", description=NodeDescription(hostname="h1", resources=Resources(nano_cpus=10**9))
    )
    whole = {"Resources": {"Reservations": {"NanoCPUs": 10**9}}}
    await create(teams, service("b_big", task=whole), BOB)
    big = teams.manager.store.view().by_name(Service, "b_big")
    running = {"status": TaskStatus(state=TaskState.RUNNING), "desired_state": TaskState.RUNNING}
    await teams.put(
        Task(id="t", service_id=big.id, slot=1, node_id="n1", spec=big.spec.task_template, **running)
    )
    await teams.ok("POST", "/shoal/quotas/a", {"Priority": 5})
    found = await teams.ok(
        "POST", "/shoal/plan", {"Services": [service("a_x", {"shoal.priority": "5"}, whole)]}, **ANN
    )
    assert "Service a_x: 1 task would start: 1 on h1." in found["Sentences"]
    assert "1 task of a lower priority would be stopped to make room." in found["Sentences"]
    assert "b_big" not in str(found)
