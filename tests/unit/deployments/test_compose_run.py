"""`shoal compose run` and `create` write services without starting them, on the real controllers."""

from pathlib import Path

import pytest

from cluster.objects import Task
from cluster.objects.deployment import DeploymentStatus
from cluster.states import TaskState
from manager.deployments.releases import history, services_of
from shoal.client.engine.requests import Engine
from shoal.commands.tasks.run import wait_for_node
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.hosts import Hosts
from tests.unit.deployments.live import PATH, Live
from tests.unit.deployments.verbs import ok, running, starts

SHOP = """
name: shop
services:
  web:
    image: "${WEB:-v1}:1"
    restart: always
    volumes: ["files:/files"]
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_healthy}
  migrate: {image: "v1:1", depends_on: [db]}
  db: {image: "${DB:-v1}:1", restart: always, volumes: ["data:/data"], healthcheck: {test: "true"}}
  reset: {image: "v1:1", profiles: [tools], depends_on: [db]}
volumes: {data: , files: }
"""
UP, RUN = "compose up -d --pull never", "compose run -T --pull never"


@pytest.fixture
async def commands(live: Live, monkeypatch: pytest.MonkeyPatch) -> list[Task]:
    """Collect the one-offs, as they are once they have a node."""
    made: list[Task] = []

    def run(engine: Engine, name: str, request: object, **_: bool) -> int:
        id = engine.post(f"/shoal/services/{name}/run", request)["ID"]
        wait_for_node(engine, id)
        made.extend(task for task in live.view.one_offs() if task.id == id)
        engine.request("DELETE", f"/shoal/runs/{id}")
        return 0

    monkeypatch.setattr("shoal.commands.project.tasks.run_one_off", run)
    return made


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    monkeypatch.setattr("shoal.client.waiting.STABLE_SECONDS", 0)
    monkeypatch.setattr("shoal.client.waiting._POLL_SECONDS", 0.02)
    Path("compose.yml").write_text(SHOP)
    return Shell(live, monkeypatch, capsys)


def own_tasks(live: Live, name: str) -> list[Task]:
    return [task for task in live.view.all(Task) if task.service_name == f"shop_{name}" and not task.one_off]


def is_writable(task: Task) -> bool:
    return not any(mount.read_only for mount in task.spec.mounts)


async def test_run_comes_before_the_first_deployment(shoal: Shell, live: Live, commands: list[Task]) -> None:
    assert await ok(shoal, f"{RUN} web") == "", "standard output is the command's"
    assert (own_tasks(live, "web"), running(live)["db"], starts(live)["migrate"]) == ([], 1, 1)
    assert is_writable(commands[0])
    await ok(shoal, f"{RUN} web")
    assert len(history(live.view, "shop")) == 1, "an unchanged service makes no release"

    # The scheduler would rather take the other node, and no node has reported the volume.
    await live.api.service(
        "busy",
        TaskTemplate={
            "ContainerSpec": {"Image": "a"},
            "Placement": {"Constraints": [f"node.id=={commands[0].node_id}"]},
        },
        Mode={"Replicated": {"Replicas": 3}},
    )
    await ok(shoal, UP)
    assert {task.node_id for task in (*own_tasks(live, "web"), *commands)} == {commands[0].node_id}
    assert history(live.view, "shop")[0].first
    assert starts(live)["migrate"] == 1


@pytest.mark.usefixtures("commands")
async def test_a_rejected_command_holds_the_service_to_no_node(shoal: Shell, live: Live) -> None:
    await ok(shoal, "compose create --pull never web", WEB="missing")
    await live.api.ok("POST", "/shoal/services/shop_web/run", {})
    await live.run(1)
    assert [task.status.state for task in live.view.one_offs()] == [TaskState.REJECTED]
    assert not live.view.claims_of("shop_web")


async def test_only_what_has_run_is_rolled_back(shoal: Shell, live: Live, commands: list[Task]) -> None:
    await ok(shoal, f"{RUN} web")
    assert (await shoal(UP, DB="crash")).code == 3
    assert live.images()["db"] == {"v1:1"}
    assert live.service("web").stopped


async def test_a_failed_first_start_stays_for_inspection(
    shoal: Shell, live: Live, commands: list[Task]
) -> None:
    await ok(shoal, f"{RUN} --no-deps web")
    assert [each.spec.name for each in services_of(live.view, "shop")] == ["shop_web"]
    assert (await shoal(UP, WEB="crash")).code == 1
    assert history(live.view, "shop")[0].status is DeploymentStatus.FAILED

    await ok(shoal, f"{RUN} web", WEB="crash")
    assert is_writable(commands[-1]), "a service that only crashes leaves its volumes to the command"


async def test_a_failed_dependency_stops_the_command(shoal: Shell, commands: list[Task]) -> None:
    assert (await shoal(f"{RUN} web", DB="crash")).code == 1
    assert commands == []


async def test_changed_files_are_used_or_told(shoal: Shell, live: Live, commands: list[Task]) -> None:
    await ok(shoal, UP)
    assert "deployed" not in (await shoal(f"{RUN} web")).err
    for line in (f"{RUN} web", f"{RUN} --build web"):
        await ok(shoal, line, WEB="v2")
        assert (commands[-1].spec.image, live.images()["web"]) == ("v2:1", {"v1:1"})
    Path("compose.override.yml").write_text("services: {web: {environment: {A: b}}}")
    await shoal.follow(await shoal(f"{RUN} web"), "stop")
    await ok(shoal, f"{RUN} web", WEB="v2")
    assert (commands[-1].spec.image, live.service("web").stopped) == ("v2:1", True)
    await ok(shoal, "compose stop")
    await ok(shoal, f"{RUN} web", WEB="v2")
    assert (live.service("db").stopped, live.service("web").stopped) == (False, True)


async def test_a_tool_never_starts_by_itself(shoal: Shell, live: Live, commands: list[Task]) -> None:
    await ok(shoal, UP)
    await ok(shoal, f"{RUN} reset")
    assert [task.service_name for task in commands] == ["shop_reset"]
    await ok(shoal, f"{UP} web", WEB="v2")
    await ok(shoal, UP, WEB="v3")
    for line in ("compose restart", "compose stop", "compose start", "rollback --yes", "rollback --yes"):
        await ok(shoal, line)
        assert own_tasks(live, "reset") == [], line
    assert live.images()["web"] == {"v1:1"}


async def test_a_rollback_passes_over_the_releases_of_run(
    shoal: Shell, live: Live, commands: list[Task]
) -> None:
    await ok(shoal, UP)
    for line in ("compose stop web", f"{RUN} web", UP, f"{RUN} reset"):
        await ok(shoal, line, WEB="v2")
    await ok(shoal, "rollback --yes")
    assert live.images()["web"] == {"v1:1"}


@pytest.mark.usefixtures("commands")
async def test_a_temporary_stack_stays_temporary(shoal: Shell, live: Live) -> None:
    await ok(shoal, f"{UP} --expires 7d")
    await ok(shoal, f"{RUN} reset")
    assert (await live.api.ok("GET", PATH))["Expiry"]["After"] == 7 * 86400


@pytest.mark.parametrize(("create", "start"), [("create", "start"), ("up --no-start", "up -d --pull never")])
async def test_created_services_start_later(shoal: Shell, live: Live, create: str, start: str) -> None:
    await ok(shoal, f"compose {create} --pull never")
    await live.run(5)
    assert (len(services_of(live.view, "shop")), starts(live)) == (3, {})
    await ok(shoal, f"compose {start}")
    await live.run(5)
    assert starts(live) == {"db": 1, "migrate": 1, "web": 1}
    await ok(shoal, f"compose {create} --pull never", WEB="v2")
    assert live.images()["web"] == {"v1:1"}
    assert (await shoal(UP, WEB="crash")).code == 3


async def test_a_command_before_the_first_deployment_creates_the_hosts_folder(
    shoal: Shell, live: Live, commands: list[Task]
) -> None:
    hosts = Hosts(live)
    hosts.add("host2", "/srv")
    Path("compose.yml").write_text(
        "name: shop\nservices: {web: {image: 'v1:1', volumes: ['/srv/web:/data']}}"
    )
    assert (await shoal(f"{RUN} web generate")).code == 0
    assert [(task.node_id, task.new_folders) for task in commands] == [("host2", ("/srv/web",))]
    assert (await shoal(UP)).code == 0
    assert hosts.running() == [("web", "host2")]
    assert hosts.created == [("host2", "/srv/web")]
    assert hosts.rejections == 0
