"""The managers give a slot's next task the files of its predecessor, and warn before a database is lost."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.extensions.keep_files import KEEP_FILES, files_id
from cluster.extensions.secret_env import LABEL as SECRET_ENV
from cluster.objects import Cluster, Node, Service, Task, TaskStatus
from cluster.seams import SECOND
from cluster.spec.settings import OrchestrationConfig
from cluster.states import NodeState, TaskState
from cluster.values.stack_label import KEEPS_FILES
from cluster.volumes.databases import EMBEDDED
from manager.failover.delay import KEPT_DATABASE_DELAY
from manager.store import Transaction
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import Json, Live, migration, service
from tests.unit.deployments.shop import preview, secret, with_secret

WEB = service("web", port=8080, replicas=1)
ASKING = service("web", port=8080, replicas=1, Spec={"Labels": {KEEP_FILES.label: "true"}})
DECLINING = service("web", port=8080, replicas=1, Spec={"Labels": {KEEP_FILES.label: "false"}})


def files(live: Live) -> set[tuple[str, str]]:
    """Return the node and the files of each running task."""
    return {(task.node_id, files_id(task)) for task in live.view.all(Task) if task.running}


async def verb(live: Live, name: str) -> None:
    await live.api.ok("POST", f"/shoal/services/shop_web/{name}")
    await live.run(20)


async def crash(live: Live, seconds: int = 10) -> None:
    running = [task for task in live.view.all(Task) if task.running]

    def fail(tx: Transaction) -> None:
        for task in running:
            tx.update(replace(task, status=replace(task.status, state=TaskState.FAILED)))

    await live.store.update_retrying(fail)
    await live.run(seconds)


@pytest.mark.parametrize("mode", [{"Replicated": {"Replicas": 2}}, {"Global": {}}])
async def test_crashes_restarts_and_stops_keep_each_replicas_files_and_node(live: Live, mode: Json) -> None:
    await live.deploy(service("web", port=8080, Spec={"Mode": mode}))
    before = files(live)
    assert len(before) == 2
    await crash(live)
    assert files(live) == before
    running: list[list[str]] = []
    live.each_tick = lambda: running.append(
        [files_id(task) for task in live.view.all(Task) if task.status.state is TaskState.RUNNING]
    )
    await verb(live, "restart")
    assert files(live) == before
    assert live.starts["web", "v1"] == 6
    assert min(map(len, running)) == 1
    assert all(len(each) == len(set(each)) for each in running)
    await verb(live, "stop")
    await verb(live, "start")
    assert files(live) == before


@pytest.mark.parametrize("ending", [TaskState.FAILED, TaskState.REJECTED])
async def test_repeated_failures_and_a_short_history_keep_the_files(live: Live, ending: TaskState) -> None:
    await live.deploy(WEB)
    cluster = live.view.cluster()
    assert isinstance(cluster, Cluster)
    short = replace(cluster.spec, orchestration=OrchestrationConfig(task_history_retention_limit=1))
    await live.store.update_retrying(lambda tx: tx.update(replace(cluster, spec=short)))
    before = files(live)
    live.amend = lambda task, status: (
        TaskStatus(state=ending) if status.state is TaskState.RUNNING else status
    )
    await crash(live, 50)
    live.amend = lambda task, status: status
    await live.run(45)
    assert files(live) == before
    assert live.view.count(Task) == 1


async def test_a_release_and_a_forced_update_give_fresh_containers(live: Live) -> None:
    await live.deploy(WEB)
    seen = files(live)
    await verb(live, "restart")
    for wanted in (WEB | {"Recreate": True}, service("web", "v2", port=8080), WEB):
        await live.deploy(wanted)
        assert files(live).isdisjoint(seen)
        seen |= files(live)
    stored = await live.api.ok("GET", "/services/shop_web")
    stored["Spec"]["TaskTemplate"]["ForceUpdate"] += 1
    await live.api.ok(
        "POST", f"/services/shop_web/update?version={stored['Version']['Index']}", stored["Spec"]
    )
    await live.run(20)
    assert len(files(live) - seen) == 1


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
async def test_a_release_that_is_rolled_back_costs_no_files(live: Live, order: str) -> None:
    config = {"UpdateConfig": {"Order": order}}
    await live.deploy(service("web", port=8080, Spec=config))
    before = files(live)
    await live.deploy(service("web", "crash", port=8080, Spec=config))
    assert files(live) == before
    await crash(live)
    assert files(live) == before


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
async def test_a_users_rollback_brings_back_the_files_of_that_release(live: Live, order: str) -> None:
    config = {"UpdateConfig": {"Order": order}}
    await live.deploy(service("web", port=8080, replicas=2, Spec=config))
    before = files(live)
    await live.deploy(service("web", "v2", port=8080, replicas=2, Spec=config))
    assert files(live).isdisjoint(before)
    await live.roll_back()
    assert files(live) == before
    await crash(live)
    assert files(live) == before


@pytest.mark.parametrize(
    ("labels", "written", "keeps"),
    [
        ({}, "/srv/notes", True),
        ({}, "", False),
        ({SECRET_ENV: "KEY=shop_key"}, "/srv/notes", False),
        ({KEEP_FILES.label: "false"}, "", False),
    ],
    ids=["a file", "nothing to keep, so it starts first", "a variable", "declined"],
)
async def test_new_content_of_a_mounted_file_keeps_the_files(
    live: Live, labels: Json, written: str, keeps: bool
) -> None:
    live.amend = lambda _, status: replace(status, loose_files=written)
    web = with_secret("web", port=8080, Spec={"Labels": labels, "UpdateConfig": {"Order": "start-first"}})
    await live.deploy(web, **secret("one"))
    before = files(live)
    assert ("with its files" in str((await preview(live, web, **secret("two")))["Lines"])) is keeps
    assert (await live.deploy(web, **secret("two")))["Status"] == "deployed"
    assert (files(live) == before) is keeps
    (task,) = (each for each in live.view.all(Task) if each.running)
    assert task.spec == live.service("web").spec.task_template
    assert live.starts["web", "v1"] == 2


@pytest.mark.parametrize(("access", "keeps"), [("rw", True), ("ro", False)])
async def test_a_new_file_in_a_writable_bound_folder_keeps_the_files(
    live: Live,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    access: str,
    keeps: bool,
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    shoal = Shell(live, monkeypatch, capsys)
    web = f"image: v1:1, restart: always, volumes: ['./conf:/conf:{access}']"
    Path("compose.yml").write_text(f"services: {{web: {{{web}}}}}")
    Path("conf").mkdir()
    Path("conf/b.ini").write_text("b")
    await shoal.deploy()
    before = files(live)
    Path("conf/a.ini").write_text("a")
    await shoal.deploy()
    assert live.starts.total() == 2
    assert (files(live) == before) is keeps


@pytest.mark.parametrize(
    ("wanted", "how", "keeps"),
    [
        (WEB, {"Defaults": "plain", "AsDocker": True}, False),
        (ASKING, {"Defaults": "plain", "AsDocker": True}, True),
        (WEB, {"Defaults": "safe", "AsDocker": True}, True),
        (DECLINING, {}, False),
    ],
)
async def test_which_new_stacks_keep_files(live: Live, wanted: Json, how: Json, keeps: bool) -> None:
    await live.deploy(wanted, **how)
    before = files(live)
    await crash(live)
    assert (files(live) == before) is keeps


async def test_a_safe_stack_without_the_default_gains_it_and_nothing_restarts(live: Live) -> None:
    wanted = (
        service(
            "web", port=8080, replicas=1, DependsOn="db:restart=true,migrate:service_completed_successfully"
        ),
        service("db", replicas=1),
        migration(Migration=True),
    )
    await live.deploy(*wanted)

    def without(labels: dict[str, str] | None) -> dict[str, str]:
        return {label: value for label, value in (labels or {}).items() if label != KEEPS_FILES}

    def forget(tx: Transaction) -> None:
        for each in list(tx.all(Service)):
            tx.update(replace(each, spec=replace(each.spec, labels=without(each.spec.labels))))
        for task in list(tx.all(Task)):
            tx.update(replace(task, service_labels=without(task.service_labels)))

    await live.store.update_retrying(forget)
    await live.run(10)
    before, starts = files(live), live.starts.copy()
    assert (await live.deploy(*wanted))["Status"] == "deployed"
    assert live.starts == starts
    assert {step["Action"] for step in (await preview(live, *wanted))["Steps"]} == {"keep"}
    await crash(live)
    assert files(live) == before


async def test_a_database_outside_any_volume_is_named_before_it_is_discarded(live: Live) -> None:
    live.amend = lambda task, status: replace(status, loose_databases={"/var/lib/app": EMBEDDED})
    await live.deploy(WEB)
    ((node, _),), volume = files(live), "web-data:/var/lib/app"

    async def warns(*services: Json, **wanted: bool) -> bool:
        return volume in str((await preview(live, *services, **wanted)).get("Warnings"))

    assert not await warns(WEB)
    assert not await warns(service("web", port=8080, replicas=2))
    assert await warns(WEB | {"Recreate": True})
    assert await warns(service("other"), Prune=True)
    await verb(live, "stop")
    assert not await warns(WEB)
    assert await warns(service("web", "v2", port=8080))
    for host in ("host1", "host2"):
        fates = await live.api.ok("GET", f"/shoal/nodes/{host}/drain")
        assert (volume in str(fates)) is (host == node)


async def test_the_advice_to_save_a_database_names_the_old_container(live: Live) -> None:
    live.amend = lambda task, status: replace(status, loose_databases={"/db": EMBEDDED})
    await live.deploy(WEB)
    await crash(live)
    (holder,) = (task for task in live.view.all(Task) if task.running)
    command = f"`docker cp {holder.name}:/db .` on node {holder.node_id}"
    assert command in str(await live.api.ok("GET", f"/shoal/nodes/{holder.node_id}/drain"))
    assert command in str((await live.deploy(service("web", "v2", port=8080)))["Warnings"])


@pytest.mark.parametrize(
    ("wanted", "found", "waits"),
    [(WEB, {"/db": EMBEDDED}, True), (WEB, {}, False), (DECLINING, {"/db": EMBEDDED}, False)],
)
async def test_a_replica_with_a_kept_database_waits_for_a_reboot(
    live: Live, wanted: Json, found: dict[str, str], waits: bool
) -> None:
    live.amend = lambda task, status: replace(status, loose_databases=found)
    await live.deploy(wanted)
    ((name, _),) = before = files(live)
    node = live.view.get(Node, name)
    assert node is not None
    down = replace(node.status, state=NodeState.DOWN, down_at=live.clock.now())
    await live.store.update_retrying(lambda tx: tx.update(replace(node, status=down)))
    await live.run(KEPT_DATABASE_DELAY / SECOND - 10)
    assert (files(live) == before) is waits
    await live.run(20)
    assert [each for each, _ in files(live) if each != name] == [{"host1": "host2", "host2": "host1"}[name]]


@pytest.mark.parametrize(
    ("wanted", "written", "tells"), [(WEB, "/srv", True), (WEB, "", False), (DECLINING, "/srv", False)]
)
async def test_a_failover_that_leaves_files_behind_is_explained_until_a_release(
    live: Live, wanted: Json, written: str, tells: bool
) -> None:
    live.amend = lambda task, status: replace(status, loose_files=written)
    await live.deploy(wanted)
    (old,) = (task for task in live.view.all(Task) if task.running)
    node = live.view.get(Node, old.node_id)
    assert node is not None
    down = replace(node.status, state=NodeState.DOWN, down_at=live.clock.now())
    await live.store.update_retrying(lambda tx: tx.update(replace(node, status=down)))
    await live.run(10)

    async def is_told() -> bool:
        explanation = await live.api.ok("GET", "/shoal/services/shop_web/explain")
        return f"`docker cp {old.name}:/srv .` on node {node.id}" in str(explanation)

    assert await is_told() is tells
    await verb(live, "restart")
    assert await is_told() is tells
    await live.deploy(service("web", "v2", port=8080))
    assert not await is_told()
