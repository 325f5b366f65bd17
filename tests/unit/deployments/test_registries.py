"""A stack has one digest for an image name, and loses no working login."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.objects import Task, TaskStatus
from cluster.spec.image_names import digest_in
from cluster.values.logins import account_of, chained, unchained
from cluster.values.stack_label import IMAGE, STACK
from manager.admission.logins import MAX_LOGINS
from tests.fakes.private_registry import PrivateRegistry, login, tried_by_node
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import CI, PATH, REMOVAL, Json, Live, migration, service

APP = "r.example/app:1"


@pytest.fixture
def registry(live: Live) -> PrivateRegistry:
    live.api.manager.registry.push(APP)
    return live.api.manager.registry


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    Path("compose.yml").write_text(
        f"name: shop\nservices:\n  web: {{image: '{APP}'}}\n  worker: {{image: '{APP}'}}"
    )
    return Shell(live, monkeypatch, capsys)


def keep(name: str, image: str = APP) -> Json:
    return service(name, image, Pinning="keep")


def digests(live: Live, *names: str) -> set[str]:
    return {digest_in(live.service(name).spec.task_template.image) for name in names}


async def update(live: Live, auth: str, name: str = "web", image: str = "") -> str:
    """Update a service as docker does, and return the warnings."""
    found = await live.api.ok("GET", f"/services/shop_{name}")
    found["Spec"]["TaskTemplate"]["ContainerSpec"] |= {"Image": image} if image else {}
    path = f"/services/shop_{name}/update?version={found['Version']['Index']}"
    return " ".join(
        (await live.api.ok("POST", path, found["Spec"], **{"X-Registry-Auth": auth}))["Warnings"] or ()
    )


async def test_a_newcomer_gets_the_stack_s_digest_in_any_spelling(
    live: Live, registry: PrivateRegistry
) -> None:
    first = registry.push("app:1")
    await live.deploy(keep("web", "app:1"))
    long = f"docker.io/library/app:1@{registry.push('app:1')}"
    await live.deploy(migration(long, Pinning="keep"), service("own", long), Partial=True)
    assert digests(live, "web", "migrate") == {first}
    assert digests(live, "own") == {digest_in(long)}
    assert (await live.post(keep("web", long), Partial=True))["Unchanged"]


async def test_the_running_digest_is_pinned_without_a_restart(live: Live, registry: PrivateRegistry) -> None:
    running = registry.tags[APP]

    def tell(task: Task, status: TaskStatus) -> TaskStatus:
        if status.container is None or task.job_iteration is not None:
            return status
        return replace(status, container=replace(status.container, image_digest=running))

    live.amend, registry.is_down = tell, True
    wanted = keep("db"), migration(APP, Pinning="keep")
    await live.deploy(*wanted)
    registry.is_down, starts = False, live.starts.copy()
    registry.push(APP)
    plan = await live.api.ok("POST", f"{PATH}?dry-run=1", {"Services": wanted}, **CI)
    assert plan["ImageLines"] == ["~ image of shop_db, shop_migrate: pinned to the digest that runs"]
    assert digests(live, "db") == {""}
    assert (await live.post(*wanted, Revision=plan["Revision"]))["Unchanged"]
    await live.run(3)
    assert digests(live, "db", "migrate") == {running}
    assert live.starts == starts
    assert "manual" not in str(await live.deploy(service("db", APP, Pinning="newest")))
    await live.roll_back()
    assert digests(live, "db") == {running}


async def test_a_loaded_image_needs_no_registry(live: Live, registry: PrivateRegistry) -> None:
    await live.deploy(service("web", APP, Pinning="never"))
    await live.deploy(keep("web"), keep("worker"))
    assert digests(live, "web", "worker") == {""}
    assert not registry.asked


async def test_a_team_s_image_is_pinned_and_pulled_by_the_helper(
    live: Live, registry: PrivateRegistry
) -> None:
    registry.accounts, registry.has_helper = set(), True
    await live.ended(await live.api.ok("POST", PATH, {"Services": [keep("web")]}, **CI))
    assert digests(live, "web") == {registry.tags[APP]}
    registry.push(APP)
    (pulled,) = await live.api.ok("POST", "/shoal/stacks/shop/pulls", {"Images": {APP: ""}}, **CI)
    assert pulled["Newer"]
    assert {(each.team_stack, each.outside_only) for each in registry.asked} == {("shop", True)}
    newest = registry.push(APP)
    await live.deploy(service("web", APP, Pinning="newest"))
    await live.deploy(keep("web"))
    assert digests(live, "web") == {newest}, "the earlier pull is obsolete"


async def test_pull_and_up_move_a_name_and_a_split_has_a_cure(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    async def ok(line: str) -> str:
        ended = await shoal(line)
        assert ended.code == 0, ended.err
        return ended.out + ended.err

    await ok("compose up -d")
    before, pulled = live.service("web"), registry.push(APP)
    assert "uses the newer" in await ok("compose pull web")
    assert live.service("web") == before
    newest = registry.push(APP)
    await ok("compose up -d web")
    assert digests(live, "web", "worker") == {pulled}

    await update(live, "", "worker", f"{APP}@{newest}")
    assert " deploy --resolve-image always`" in await ok("compose up -d")
    assert digests(live, "web") == {pulled}
    await ok("deploy --resolve-image always --yes")
    assert digests(live, "web", "worker") == {newest}
    registry.is_down = True
    assert (await shoal("compose pull")).code == 1


async def test_only_a_tested_login_comes_first(live: Live, registry: PrivateRegistry, shoal: Shell) -> None:
    registry.accounts = {"owner", "second"}
    await live.deploy(service("web", APP, RegistryAuth=login("owner")))
    same = await live.post(service("web", APP, RegistryAuth=login("runner")))
    assert same["Unchanged"]
    assert "was refused" in same["Warnings"][0]
    assert "is not stored" in await update(live, login("runner"))
    assert tried_by_node(live.service("web")) == ["owner"]

    registry.is_down = True
    assert "could not be tested" in await update(live, login("runner"))
    assert tried_by_node(live.service("web")) == ["owner", "runner"]

    registry.is_down, wanted = False, service("web", APP, RegistryAuth=login("second"))
    plan = await live.api.ok("POST", f"{PATH}?dry-run=1", {"Services": [wanted]})
    assert "your login for r.example is tried first" in plan["ImageLines"][0]
    await live.deploy(wanted)
    assert tried_by_node(live.service("web")) == ["second", "owner", "runner"]
    for path in ("/services", "/tasks", "/shoal/audit", f"{PATH}/2"):
        assert "eyJ" not in str(await live.api.ok("GET", path)), "this begins any JSON in base64"

    assert (await shoal("service forget-auth shop_web")).code == 0
    assert not tried_by_node(live.service("web"))


@pytest.mark.parametrize("expire", [True, False])
async def test_job_tokens_do_not_push_the_lasting_login_out(
    live: Live, registry: PrivateRegistry, expire: bool
) -> None:
    await live.deploy(service("web", APP, RegistryAuth=login("job0")))
    await update(live, login("owner"))
    for number in range(1, MAX_LOGINS + 2):
        registry.accounts = {"owner", f"job{number}"} if expire else None
        warning = await update(live, login(f"job{number}"))
        assert ("refresh-auth shop_" in warning) == ("too many logins" in warning)
        assert ("too many logins" in warning) == (not expire and number + 2 > MAX_LOGINS)
        assert "owner" in tried_by_node(live.service("web"))[1:]
    assert len(tried_by_node(live.service("web"))) == (5 if expire else MAX_LOGINS)


async def test_a_new_service_gets_only_its_own_stack_s_login(live: Live, registry: PrivateRegistry) -> None:
    registry.accounts = {"owner"}
    await live.deploy(service("web", APP, RegistryAuth=login("owner")))
    await live.deploy(service("worker", APP, RegistryAuth=login("runner")), Partial=True)
    await live.api.ok(
        "POST", "/services/create", service("own", APP, Spec={"Labels": {STACK: "shop"}})["Spec"], **CI
    )
    writes = [
        {
            "Spec": service(stack, APP, Spec={"Labels": {STACK: stack}})["Spec"],
            "RegistryAuth": login("runner"),
        }
        for stack in ("shop", "other")
    ]
    await live.api.ok("POST", "/shoal/services/batch", {"Writes": writes})
    tried = [tried_by_node(live.service(name)) for name in ("worker", "own", "shop", "other")]
    assert tried == [["owner"], ["owner"], ["owner"], ["runner"]]


async def test_a_rollback_keeps_both_logins(live: Live, registry: PrivateRegistry) -> None:
    await live.deploy(service("web", APP, RegistryAuth=login("owner")))
    registry.push("r.example/app:crash")
    await live.deploy(service("web", "r.example/app:crash", RegistryAuth=login("second")))
    assert live.images() == {"web": {APP}}
    assert set(tried_by_node(live.service("web"))) == {"owner", "second"}


def test_no_fallback_goes_to_another_registry() -> None:
    chain = chained([login("first"), login("foreign", server="b.example"), login("last")])
    assert list(map(account_of, unchained(chain, APP))) == ["first", "last"]
    assert not unchained(chain, "b.example/app")


async def test_a_migration_follows_the_servers(live: Live, registry: PrivateRegistry) -> None:
    wanted = keep("web"), keep("worker"), migration(APP, Pinning="keep")
    await live.deploy(*wanted)
    newer = registry.push(APP)
    await live.deploy(service("web", APP, Pinning="newest"), Partial=True)
    await live.deploy(*wanted)
    assert digests(live, "web", "worker", "migrate") == {newer}
    await update(live, "", "migrate", f"{APP}@{registry.push(APP)}")
    await live.deploy(*wanted)
    assert digests(live, "web", "worker", "migrate") == {newer}


async def test_digests_and_logins_outlast_down(live: Live, registry: PrivateRegistry, shoal: Shell) -> None:
    first, registry.accounts = registry.tags[APP], {"owner"}
    assert (await shoal("compose up -d")).code == 0
    await live.deploy(service("web", APP, Pinning="newest", RegistryAuth=login("owner")), Prune=True)
    newer = registry.push(APP)
    for lines, digest in ((["up -d"], first), (["pull", "up -d"], newer)):
        assert (await shoal("compose down -y")).code == 0
        await live.run(30)
        for path in ("/shoal/stacks/shop", "/shoal/audit"):
            assert "eyJ" not in str(await live.api.ok("GET", path))
        for line in lines:
            assert (await shoal(f"compose {line}")).code == 0
        assert digests(live, "web", "worker") == {digest}
        assert tried_by_node(live.service("worker")) == ["owner"]
    await live.api.ok("POST", REMOVAL, {"Volumes": True})
    await live.run(5)
    await shoal("compose up -d")
    assert not tried_by_node(live.service("web"))


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("needs_admin", [False, True])
async def test_a_team_borrows_no_login_of_an_admin_s_service(
    live: Live, needs_admin: bool, is_removed: bool
) -> None:
    holder = service("web", APP, RegistryAuth=login("owner"))
    if needs_admin:
        holder["Spec"]["TaskTemplate"]["ContainerSpec"]["CapabilityAdd"] = ["CAP_SYS_ADMIN"]
    await live.deploy(holder)
    if is_removed:
        await live.api.ok("DELETE", "/services/shop_web", **({} if needs_admin else CI))
    for name, image in (("other", "r.example/other:1"), ("same", APP)):
        spec = service(name, image, Spec={"Labels": {STACK: "shop"}})["Spec"]
        await live.api.ok("POST", "/services/create", spec, **CI)
        assert tried_by_node(live.service(name)) == ([] if needs_admin else ["owner"])
    await live.api.ok("DELETE", "/shoal/services/shop_same/logins", **CI)


async def test_a_rollback_passes_a_release_of_a_login(live: Live, registry: PrivateRegistry) -> None:
    await live.deploy(service("web", "v1"))
    for account in ("job1", "job2"):
        await live.deploy(service("web", APP, RegistryAuth=login(account)))
    await live.roll_back()
    assert live.images() == {"web": {"v1"}}


async def test_a_tag_set_by_hand_is_undone(live: Live, registry: PrivateRegistry, shoal: Shell) -> None:
    await shoal("deploy -y")
    await update(live, "", image="r.example/app:2")
    assert "manual" in (await shoal("deploy -y")).out
    assert digests(live, "web") == {registry.tags[APP]}


async def test_a_mistyped_tag_stops_a_client_without_a_login(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    await shoal("deploy -y")
    await update(live, login("owner"))
    registry.accounts = {"owner"}
    Path("compose.yml").write_text(Path("compose.yml").read_text().replace(APP, f"{APP}x"))
    assert "does not exist in its registry" in (await shoal("deploy -y")).err
    registry.push(f"{APP}x")
    assert (await shoal("deploy -y")).code == 0


async def deploy_as_docker(live: Live, image: str) -> None:
    for name in ("web", "worker"):
        await update(live, "", name, image)
    await live.run(40)


async def test_what_last_ran_outlasts_down_and_a_pull(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    await shoal("deploy -y")
    registry.push(APP)
    await shoal("compose pull")
    await deploy_as_docker(live, f"{APP}@{(ran := registry.push(APP))}")
    registry.push(APP)
    for line in ("down -y", "up -d"):
        assert (await shoal(f"compose {line}")).code == 0
    assert digests(live, "web", "worker") == {ran}


async def test_a_file_without_digests_unpins_nothing(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    await shoal("deploy -y")
    for name, path in (("web", f"shop_web/update?version={live.service('web').version}"), ("new", "create")):
        spec = service(name, APP, Spec={"Labels": {STACK: "shop", IMAGE: APP}})["Spec"]
        assert "keeps the digest" in str(await live.api.ok("POST", f"/services/{path}", spec))
    assert digests(live, "web", "new") == {registry.tags[APP]}
    await update(live, "", image=APP)
    assert digests(live, "web") == {""}


async def test_a_rollback_names_what_docker_deployed(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    await shoal("deploy -y")
    await deploy_as_docker(live, f"{APP}@{registry.push(APP)}")
    assert "rollback --stack shop --release 1`" in (await shoal("rollback -y")).err
    registry.push(APP)
    await shoal("compose pull")
    assert "manual" not in (await shoal("deploy -y")).out
    plan = await shoal("rollback --dry-run")
    assert "shop_web (image)" in plan.out + plan.err


async def test_another_update_s_crash_is_not_the_release_s(
    live: Live, registry: PrivateRegistry, shoal: Shell
) -> None:
    await shoal("deploy -y")
    await deploy_as_docker(live, "r.example/app:crash")
    assert digests(live, "web") == {registry.tags[APP]}
    assert (await live.api.ok("GET", f"{PATH}/1"))["Status"] == "deployed"
