"""The verbs of `shoal compose`, and `shoal status`, against the real API and controllers."""

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import click
import pytest
import yaml
from msgspec.structs import replace

from cluster.cancellation import cancel_and_wait
from cluster.objects import AuditRecord, Node, NodeStatus, Service, Task, TaskStatus
from cluster.rbac import UserRole
from cluster.states import NodeState, TaskState
from manager.autoscaler.autoscaler import Activator
from manager.orchestrator.jobs.cron import PeriodicJobs
from shoal.commands.project.compose import OTHER_VERBS, VERBS, compose
from shoal.commands.stacks.volumes import StackVolume
from tests.unit.api.users import as_
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import Live, service
from tests.unit.deployments.verbs import ok, running, starts

SHOP = """
name: shop
services:
  web:
    image: "${WEB:-v1}:1"
    ports: ["80:80"]
    deploy: {replicas: 2}
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_healthy, restart: true}
  migrate: {image: "${MIGRATE:-v1}:1", depends_on: [db]}
  db: {image: "${DB:-v1}:1", volumes: ["data:/data"], healthcheck: {test: "true"}}
  agent: {image: "v1:1", restart: always, deploy: {mode: global}}
volumes: {data: }
"""
UP = "compose up -d --pull never"
ALL = {"web": 2, "db": 1, "agent": 2}


@pytest.fixture
def shoal(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # time flies here
    monkeypatch.setattr("shoal.client.waiting.STABLE_SECONDS", 0)
    monkeypatch.setattr("shoal.client.waiting._POLL_SECONDS", 0.02)
    monkeypatch.setattr("shoal.commands.project.lifecycle._POLL_SECONDS", 0.02)
    Path("compose.yml").write_text(SHOP)
    return Shell(live, monkeypatch, capsys)


async def problems(live: Live) -> list[str]:
    listed = (await live.api.ok("GET", "/shoal/overview"))["ProblemDetails"]
    return [each["Text"] for each in listed if each["Subject"] != "founder"]  # that node has no agent here


async def test_start_brings_back_what_stop_has_stopped_and_runs_no_migration(
    shoal: Shell, live: Live
) -> None:
    await ok(shoal, f"{UP} --scale web=3")
    specs = {each.id: each.spec for each in live.view.all(Service)}
    home = {task.node_id for task in live.view.tasks_of_service(live.service("db").id)}
    stopped = await shoal("compose stop")
    assert stopped.err.split()[1::3] == ["shop_agent", "shop_web", "shop_db"]
    await live.run(400)
    assert (running(live), await problems(live)) == ({}, [])
    assert await ok(shoal, "compose ps -q") == ""
    assert "it is stopped" in await ok(shoal, "service explain shop_web")

    Path("compose.yml").write_text("name: shop\nservices: [broken]")
    await ok(shoal, "compose start")
    assert running(live) == ALL | {"web": 3}
    assert starts(live)["migrate"] == 1
    assert {each.id: each.spec for each in live.view.all(Service)} == specs
    assert {task.node_id for task in live.view.tasks_of_service(live.service("db").id)} == home
    told = [each.differences for each in live.view.all(AuditRecord) if each.name == "shop_db"]
    assert told[-2:] == [("stopped",), ("started",)]


async def test_a_service_starts_with_its_dependencies_and_after_them(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    await ok(shoal, "compose stop")
    live.amend = lambda task, status: (
        replace(status, state=TaskState.STARTING) if status.state is TaskState.RUNNING else status
    )
    late = await shoal("compose start --wait-timeout 0 web")
    assert late.code == 1
    assert "The operation continues in the background" in late.err
    await live.run(10)
    assert (starts(live)["db"], starts(live)["web"]) == (2, 2)
    live.amend = lambda _, status: status
    await live.run(10)
    assert running(live) == {"web": 2, "db": 1}


async def test_start_shows_the_log_of_a_crashing_service_and_gives_up(
    shoal: Shell, live: Live, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("compose.yml").write_text("name: shop\nservices: {web: {image: v1:1, restart: always}}")
    await ok(shoal, UP)
    await ok(shoal, "compose stop")
    monkeypatch.setattr("shoal.commands.project.lifecycle.log_tail", lambda *_: ["cannot open data"])
    live.amend = lambda task, status: (
        replace(status, state=TaskState.FAILED) if status.state is TaskState.RUNNING else status
    )
    failed = await shoal("compose start")
    assert failed.code == 1
    assert failed.err.count("web | cannot open data") == 1
    assert "compose logs web`" in failed.err


async def test_a_failed_migration_neither_runs_again_nor_holds_up_a_start(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    assert (await shoal(UP, MIGRATE="crash")).code in (1, 3)
    await ok(shoal, "compose stop")
    await ok(shoal, "compose start")
    await ok(shoal, "compose restart")
    assert (running(live), starts(live)["migrate"]) == (ALL, 2)


async def test_start_revives_a_service_that_has_failed_for_good(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    live.amend = lambda task, status: (
        TaskStatus(state=TaskState.FAILED, error="oops") if task.service_name == "shop_web" else status
    )
    await live.run(5)
    live.amend = lambda _, status: status
    assert "web" not in running(live)
    await ok(shoal, "compose start")
    assert (running(live), starts(live)["web"]) == (ALL, 4)


async def test_a_service_that_has_done_its_work_runs_again_only_if_asked(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    live.amend = lambda task, status: (
        TaskStatus(state=TaskState.COMPLETE) if task.service_name == "shop_web" else status
    )
    await live.run(5)
    live.amend = lambda _, status: status
    await ok(shoal, "compose stop")
    assert await problems(live) == []
    await ok(shoal, "compose start")
    await live.run(5)
    assert "web" not in running(live)
    for line in ("compose restart web", UP):
        await ok(shoal, "compose stop")
        await ok(shoal, line)
        assert running(live)["web"] == 2, line


@pytest.fixture
async def timers(live: Live) -> AsyncIterator[None]:
    """Schedules start runs, and a client waits for every service."""

    class Visits:
        def lately(self, id: str) -> bool:
            return True

        async def next(self) -> None:
            await live.clock.sleep(10**9)

    controllers = (PeriodicJobs(live.store, live.clock), Activator(live.store, live.clock, Visits()))  # type: ignore[arg-type]
    tasks = [asyncio.create_task(each.run(None)) for each in controllers]
    yield
    await cancel_and_wait(*tasks)


@pytest.mark.usefixtures("timers")
async def test_neither_a_schedule_nor_a_client_starts_a_stopped_service(shoal: Shell, live: Live) -> None:
    job = {"Mode": {"ReplicatedJob": {}}, "Labels": {"shoal.schedule": "* * * * *"}}
    load = {"Labels": {"shoal.scale.min": "0", "shoal.scale.max": "3", "shoal.scale.connections": "5"}}
    await live.deploy(service("report", Spec=job), service("web", port=80, Spec=load))
    await ok(shoal, "compose -p shop stop")
    before = starts(live)
    await live.run(200)
    assert (starts(live), running(live), await problems(live)) == (before, {}, [])
    for name in ("report", "web"):
        await live.api.ok("POST", f"/shoal/services/shop_{name}/start")
    await live.run(60)
    assert starts(live) - before == {"report": 1, "web": 1}
    assert await problems(live) == []


async def test_a_job_that_was_cut_short_goes_on(shoal: Shell, live: Live) -> None:
    job = {"Mode": {"ReplicatedJob": {}}, "Labels": {"com.docker.stack.namespace": "shop"}}
    once = {"RestartPolicy": {"Condition": "none"}}
    await live.api.ok("POST", "/services/create", service("import", "long", Spec=job, Template=once)["Spec"])
    await live.run(2)
    for verb in ("stop", "start"):
        assert await live.api.ok("POST", f"/shoal/services/shop_import/{verb}") == {"Changed": True}
        await live.run(60)
    for verb in ("stop", "start", "restart"):
        assert await live.api.ok("POST", f"/shoal/services/shop_import/{verb}") == {"Changed": False}
    assert starts(live) == {"import": 2}


async def test_a_deployment_starts_what_is_stopped_unless_it_fails(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    await ok(shoal, "compose stop")
    assert (await shoal(UP, WEB="crash")).code == 3
    await live.run(5)
    assert running(live) == {}
    assert "which is stopped or not deployed" in (await shoal(f"{UP} --no-deps web")).err
    assert "~ service shop_db (is stopped, and will be started)" in await ok(shoal, f"{UP} web")
    assert running(live) == {"web": 2, "db": 1}
    await shoal.deploy()
    assert (running(live), starts(live)["migrate"]) == (ALL, 1)


async def test_an_update_starts_a_stopped_service_and_says_so(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    await ok(shoal, "compose stop agent")
    assert "was stopped, and this command starts it" in (await shoal("service update --force shop_agent")).err
    assert running(live) == ALL


async def test_restart_takes_dependents_along_and_runs_only_a_named_job(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    for line, expected in {
        "db": {"db": 1, "web": 2},
        "--no-deps db": {"db": 1},
        "": ALL,
        "migrate": {"migrate": 1},
    }.items():
        before = starts(live)
        await ok(shoal, f"compose restart {line}")
        assert starts(live) - before == expected, line


async def test_no_deps_leaves_the_migration_out(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    await ok(shoal, f"{UP} --no-deps web", WEB="v2", MIGRATE="v2")
    assert (live.images()["web"], starts(live)["migrate"]) == ({"v2:1"}, 1)


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("stop wbe", 1, "no such service: wbe (stack shop has agent, db, migrate, web)"),
        ("scale web=5 agent=2", 2, "is global"),
        ("scale web=5 migrate=2", 2, "is a job, and scaling would run it again"),
        ("scale web", 2, "write SERVICE=REPLICAS"),
        ("up -d --scale migrate=2", 2, "is global or a job"),
        ("up -d --scale wbe=2", 2, "there is no service"),
        ("down -v db", 2, "--volumes is for the whole project"),
        ("down -t 0", 2, "stop_grace_period"),
        ("down --dry-run", 2, "--dry-run is not supported"),
        ("--dry-run down", 2, "--dry-run is not supported"),
        ("up --exit-code-from web", 2, " compose run SERVICE`"),
        ("kill", 2, " compose stop`"),
    ],
)
async def test_a_refused_line_changes_nothing(
    shoal: Shell, live: Live, line: str, code: int, words: str
) -> None:
    await live.deploy(
        *(service(name) for name in ("web", "db")),
        service("agent", Spec={"Mode": {"Global": {}}}),
        service("migrate", Spec={"Mode": {"ReplicatedJob": {}}}),
    )
    before = list(live.view.all(Service))
    ended = await shoal(f"compose {line}")
    assert ended.code == code, ended.err
    assert words in ended.err, ended.err
    assert list(live.view.all(Service)) == before


async def test_stop_waits_for_a_deployment(live: Live) -> None:
    release = await live.post(service("web", "slow", port=80))
    await live.run(2)
    status, answer = await live.api("POST", "/shoal/services/shop_web/stop")
    assert status == 409
    assert "shoal cancel --stack shop" in answer["message"]
    await live.ended(release)
    await live.api.ok("POST", "/shoal/services/shop_web/stop")


async def test_only_a_deployer_of_its_stack_stops_a_service(live: Live) -> None:
    await live.deploy(service("web"))
    callers = [(UserRole.VIEWER, "shop"), (UserRole.DEPLOYER, "wiki"), (UserRole.DEPLOYER, "shop")]
    for verb in ("restart", "stop", "start"):
        path = f"/shoal/services/shop_web/{verb}"
        assert [(await live.api("POST", path, **as_(*each)))[0] for each in callers] == [403, 404, 200]


async def test_a_canary_keeps_its_share_over_a_stop(live: Live) -> None:
    for image in ("v1", "v2"):
        await live.deploy(service("web", image, replicas=3, Spec={"Labels": {"shoal.release.canary": "1"}}))
    for verb in ("stop", "start"):
        await live.api.ok("POST", f"/shoal/services/shop_web/{verb}")
        await live.run(20)
    assert sorted(task.spec.image for task in live.view.all(Task) if task.running) == ["v1", "v1", "v2"]


async def test_another_project_of_the_same_name_is_left_alone(shoal: Shell, live: Live) -> None:
    def git(*words: str) -> None:
        subprocess.run(["git", *words], check=True, capture_output=True)

    git("init")
    git("remote", "add", "origin", "https://example.com/team/shop.git")
    await ok(shoal, UP)
    git("remote", "set-url", "origin", "https://example.com/others/wiki.git")
    for line in (
        "compose stop",
        "compose down -v -y",
        "rollback -y",
        "env set A=1",
        "status",
        "run web true",
    ):
        ended = await shoal(line)
        assert ended.code == 1, line
        assert "seems to belong to another project" in ended.err, line
    assert running(live) == ALL
    await ok(shoal, "compose -p shop stop")
    assert running(live) == {}


async def test_ps_has_composes_columns_and_states(shoal: Shell) -> None:
    await ok(shoal, UP)
    head = (await ok(shoal, "compose ps")).splitlines()[0].split()
    assert head == ["NAME", "IMAGE", "COMMAND", "SERVICE", "CREATED", "STATUS", "PORTS", "NODE"]
    assert await ok(shoal, "compose ps --services") == "agent\ndb\nweb\n"
    assert await ok(shoal, "compose ps --services --filter status=exited") == "migrate\n"
    rows = [json.loads(line) for line in (await ok(shoal, "compose ps --format json db web")).splitlines()]
    assert [(row["Name"], row["State"], row["Health"], row["Ports"]) for row in rows] == [
        ("shop_db.1", "running", "healthy", ""),
        ("shop_web.1", "running", "", "*:80->80/tcp"),
        ("shop_web.2", "running", "", "*:80->80/tcp"),
    ]


async def test_config_means_the_same_in_another_folder(shoal: Shell, tmp_path: Path) -> None:
    Path("app.env").write_text("PASSWORD='a$b'\nNAME={{x}}\n")
    Path("key").write_text("hidden")
    more = "services: {web: {env_file: app.env, secrets: [key]}}\nsecrets: {key: {file: ./key}}"
    Path("compose.override.yml").write_text(more)
    text = await ok(shoal, "compose config", WEB="v7")
    web = yaml.safe_load(text)["services"]["web"]
    assert (web["image"], web["environment"]) == ("v7:1", {"PASSWORD": "a$$b", "NAME": "{{x}}"})
    assert "hidden" not in text
    (tmp_path / "other").mkdir()
    await ok(shoal, "compose config -o other/compose.yml", WEB="v7")
    assert await ok(shoal, "compose -f other/compose.yml config") == text
    assert await ok(shoal, "compose config --services migrate") == "db\nmigrate\n"


async def test_status_has_the_release_the_services_and_the_stacks_problems(shoal: Shell, live: Live) -> None:
    assert "stack shop is not deployed" in (await shoal("status")).err
    await ok(shoal, f"{UP} --expires 7d")
    await ok(shoal, "compose stop agent")
    await live.api.service("foreign", TaskTemplate={"ContainerSpec": {"Image": "crash"}})
    await live.run(30)
    lines = (await ok(shoal, "status")).splitlines()
    assert lines[1].startswith("Release 1 (deployed, ")
    assert lines[2] == "Defaults: safe"
    assert lines[3].startswith("Expires ")
    assert [line.split()[:2] for line in lines[-6:-2]] == [
        ["agent", "stopped"],
        ["db", "1/1"],
        ["migrate", "done"],
        ["web", "2/2"],
    ]
    assert lines[-1] == "No problems."
    live.amend = lambda task, status: TaskStatus(state=TaskState.FAILED, error="oops")
    await live.run(30)
    shown = json.loads(await ok(shoal, "status --json"))
    assert shown["Release"]["Number"] == 1
    assert {each["Subject"] for each in shown["Problems"]} >= {"shop_db", "shop_web"}
    assert {each["Stack"] for each in shown["Problems"]} == {"shop"}


async def test_status_and_deploy_show_a_problem_of_the_stacks_node(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    node = live.view.get(Node, next(task.node_id for task in live.view.all(Task) if task.running))
    full = replace(node, description=replace(node.description, disk_full="9 GiB of images"))
    await live.store.update(lambda tx: tx.update(full))
    (problem,) = json.loads(await ok(shoal, "status --json"))["Problems"]
    assert (problem["Kind"], problem["Affects"]) == ("node-disk-full", ["shop"])
    assert problem["Text"] in await ok(shoal, "status")
    result = json.loads(await ok(shoal, "deploy --yes --json --resolve-image never"))
    assert f"{problem['Text']} {problem['Advice']}" in result["Warnings"]


async def test_status_names_no_host_of_another_stack_and_advises_once(shoal: Shell, live: Live) -> None:
    for name in ("other", "wiki"):
        labels = {"shoal.http.host": f"{name}.test", "shoal.http.port": "80"}
        await live.api.service(name, Labels=labels | {"com.docker.stack.namespace": name})
    await live.run(60)
    for own, foreign in (("other", "wiki"), ("wiki", "other")):
        text = await ok(shoal, f"status -p {own}")
        problems = text.partition("Problems:")[2]
        assert (problems.count(f"{own}.test"), problems.count("ingress enable")) == (1, 1), text
        assert foreign not in text


async def test_up_shows_no_progress_while_it_follows(shoal: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[str] = []
    monkeypatch.setattr("shoal.commands.stack_logs.end_progress", lambda: events.append("end of progress"))
    monkeypatch.setattr("shoal.commands.stack_logs._Logs.start", lambda *_: events.append("following"))
    monkeypatch.setattr("shoal.commands.stack_logs._Logs.print_past", lambda *_: [])
    await ok(shoal, "compose up --pull never db")
    assert events == ["end of progress", "following"]


async def test_a_service_without_replicas_is_not_called_started(shoal: Shell) -> None:
    await ok(shoal, f"{UP} --scale web=0")
    for verb in ("start", "restart"):
        ended = await shoal(f"compose -p shop {verb} web")
        assert ended.code == 1
        assert f"`shoal -H {shoal.host} compose -p shop scale web=1` starts it" in ended.err
        assert "Started" not in ended.err
        assert "is not stopped" not in ended.err
    ended = await shoal("compose restart")
    assert ended.code == 0
    assert "shop_web Started" not in ended.err


async def test_scale_gives_guarded_data_no_second_writer(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    for line in ("compose scale web=3 db=2", f"{UP} --scale db=2"):
        ended = await shoal(line)
        assert ended.code == 2, line
        assert "would all write volume shop_data" in ended.err, line
        assert running(live) == ALL
    await ok(shoal, "compose scale db=0")
    assert (await shoal("compose scale db=2")).code == 2
    Path("compose.override.yml").write_text("services: {db: {deploy: {labels: [shoal.data.shared=/data]}}}")
    await ok(shoal, f"{UP} --scale db=1")
    await ok(shoal, "compose scale db=2")
    assert running(live)["db"] == 2


async def test_start_says_that_it_waits_for_a_node(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    (home,) = {task.node_id for task in live.view.tasks_of_service(live.service("db").id)}
    await ok(shoal, "compose stop")
    assert (
        f"db is stopped: `shoal -H {shoal.host} compose start db`"
        in (await shoal("compose exec db true")).err
    )
    node = live.view.get(Node, home)
    assert node is not None
    await live.store.update(lambda tx: tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN))))
    await live.api.ok("POST", "/shoal/services/shop_db/start")
    await live.run(5)
    told = (await shoal("compose scale --wait-timeout 0 db=1")).err
    assert "a task waits: no suitable node" in told
    assert "this command waits for a node for up to 0 s" in told


async def test_start_tells_of_no_earlier_failure(shoal: Shell, live: Live) -> None:
    await ok(shoal, UP)
    live.amend = lambda task, status: (
        TaskStatus(state=TaskState.FAILED, error="oops") if task.service_name == "shop_web" else status
    )
    await live.run(5)
    live.silent = {"host1", "host2"}
    told = (await shoal("compose start --wait-timeout 0 web")).err
    assert "0 out of 2 tasks" in told, told
    assert "a task failed" not in told, told


async def test_ps_cuts_nothing_in_json_and_logs_names_the_way_to_several(shoal: Shell) -> None:
    await ok(shoal, UP)
    row = json.loads(await ok(shoal, "compose ps --format json db"))
    assert row["ID"] == (await ok(shoal, "compose ps -q db")).strip()
    for line in ("logs", "logs web db"):
        ended = await shoal(line)
        assert ended.code == 2
        assert "`shoal compose logs`" in ended.err


def test_each_verb_has_its_command() -> None:
    assert not VERBS.keys() & OTHER_VERBS.keys()
    for name in VERBS:
        assert compose.get_command(click.Context(compose), name).name == name  # type: ignore[union-attr]


async def test_down_deletes_no_unused_volume_that_the_files_lack(shoal: Shell, monkeypatch) -> None:
    Path("compose.yml").write_text(
        "name: shop\nservices: {db: {image: 'v1:1', volumes: ['pg:/pg', /tmp]}}\nvolumes: {pg: }"
    )
    left = [StackVolume(name, "n1", "local", "shop") for name in ("shop_pg", "shop_db.tmp.1", "shop_pg2")]
    monkeypatch.setattr("shoal.commands.stacks.volumes._look_up", lambda *_: left)
    ended = await shoal("compose down -v -y")
    assert ended.code == 1, ended.err
    assert "don't declare: volume shop_pg2 on n1. " in ended.err, ended.err
    left[-1] = StackVolume(
        "shop_pg-moved-20260102-120000-0000", "n2", "local", "shop", set_aside_from="shop_pg"
    )
    assert "volume shop_pg on n1 will be deleted" in (await shoal("compose down -v -y")).err


async def test_down_deletes_named_volumes_but_not_the_data_of_a_bound_folder(
    shoal: Shell, monkeypatch
) -> None:
    Path("compose.yml").write_text(
        "name: shop\nservices: {db: {image: 'v1:1', volumes: ['pg:/pg', './photos:/p']}}\nvolumes: {pg: }"
    )
    left = [StackVolume(name, "n1", "local", "shop") for name in ("shop_pg", "shop_bind.photos")]
    monkeypatch.setattr("shoal.commands.stacks.volumes._look_up", lambda *_: left)
    told = (await shoal("compose down -v")).err
    assert "volume shop_pg on n1 will be deleted" in told
    assert "shop_bind.photos on n1 will be deleted" not in told
    assert "shop_bind.photos on n1 will be deleted" in (await shoal("stack rm --volumes shop")).err


async def test_up_activates_the_profile_of_a_named_service_and_starts_no_other(
    shoal: Shell, live: Live
) -> None:
    Path("compose.yml").write_text(
        """
        name: shop
        x-tool: &tool {image: "v1:1", restart: always, profiles: [tools]}
        services: {mail: {<<: *tool, depends_on: [queue]}, queue: *tool, admin: *tool}
        """
    )
    await ok(shoal, f"{UP} mail")
    assert running(live) == {"mail": 1, "queue": 1}


async def test_restart_says_how_to_apply_an_edited_file(shoal: Shell) -> None:
    Path("app.conf").write_text("old")
    Path("compose.yml").write_text(
        """
        name: shop
        x-server: &server {image: "v1:1", restart: always}
        services: {app: {<<: *server, volumes: ["./app.conf:/app.conf:ro"]}, db: *server}
        """
    )
    await ok(shoal, UP)
    assert "compose up -d" in (await shoal("compose restart app")).err
    assert "compose up -d" not in (await shoal("compose restart db")).err


UPLOADS = """
name: shop
volumes: {media: , static: }
services:
  worker: {image: "v1:1", volumes: ["media:/media"]}
  nginx: {image: "v1:1", volumes: ["static:/static:ro"]}
  web:
    image: v1:1
    volumes: ["media:/media", "static:/static"]
"""


async def test_a_service_on_uploads_that_another_writes_can_be_scaled(shoal: Shell, live: Live) -> None:
    Path("compose.yml").write_text(UPLOADS)
    await ok(shoal, f"{UP} --scale worker=2")
    await ok(shoal, "compose scale worker=1")
    await ok(shoal, "compose scale worker=2")
    assert running(live)["worker"] == 2
    assert "would all write volume shop_static," in (await shoal("compose scale web=2")).err


async def test_one_refusal_of_start_first_has_the_whole_line_to_write(shoal: Shell) -> None:
    file = f"{UPLOADS}    deploy: {{update_config: {{order: start-first}}}}\n"
    Path("compose.yml").write_text(f"{file}    labels: [shoal.data.shared=/media]")
    refusal, line = (await shoal(UP)).err, "x-shoal: {data.shared: [/media, /static]}"
    assert f"`{line}` in the Compose file, directly under service web" in refusal
    assert "no effect under `labels`" in refusal
    Path("compose.yml").write_text(f"{file}    {line}")
    await ok(shoal, UP)


CRON = """
name: shop
services:
  report:
    image: ${IMAGE}:1
    restart: unless-stopped
    deploy: {mode: replicated-job}
    x-shoal: {schedule: {cron: "@yearly"}}
"""


async def test_a_cron_job_with_a_servers_restart_policy_gives_up(shoal: Shell, live: Live) -> None:
    Path("compose.yml").write_text(CRON)
    assert "repeats a failed run 3 times" in str(await shoal.deploy(IMAGE="crash"))
    assert (await shoal.deploy(IMAGE="crash"))["Status"] == "unchanged"
    await ok(shoal, "service update --detach --force shop_report")
    await live.run(90)
    assert starts(live)["report"] == 4


async def test_the_plan_says_whether_a_cron_run_is_stopped(shoal: Shell, live: Live) -> None:
    Path("compose.yml").write_text(CRON)
    await shoal.deploy(IMAGE="long")
    live.amend = lambda task, status: task.status if task.status.state is TaskState.RUNNING else status
    await ok(shoal, "service update --detach --force shop_report")
    await live.run(2)
    assert "would be stopped" not in str(await shoal.deploy("--dry-run", IMAGE="v2"))
    assert "would be stopped" in str(await shoal.deploy("--dry-run --force-recreate", IMAGE="v2"))
    Path("compose.yml").write_text(UPLOADS)
    assert "would be stopped" in str(await shoal.deploy("--dry-run --prune"))
