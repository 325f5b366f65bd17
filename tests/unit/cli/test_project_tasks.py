"""What `shoal compose exec`, `run` and `cp` ask of the managers. Real tests run the commands."""

import shlex
from pathlib import Path

import pytest

from shoal.commands.project import tasks
from shoal.commands.project.preparing import Prepared
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.project_engine import Shop, service, task

RUN = "/shoal/services/shop_web/run"


@pytest.fixture
def shop(engine: FakeEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    for path in ("/shoal/tunnel", RUN):
        engine.on("POST", path, (409, "enough"))
    Path(tmp_path, "vars").write_text("A='from file'\nB=2\n")
    monkeypatch.setattr(tasks, "has_terminal", lambda: True)
    monkeypatch.setattr(tasks, "prepare_run", lambda *_: Prepared())
    return Shop(engine, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("line", "asked"),
    [
        ("exec web ls -T", {"Target": "shop_web", "Command": ["ls", "-T"], "Tty": True}),
        ("exec -T --index=2 web ls", {"Target": "shop_web.2", "Tty": False}),
        ("exec --no-TTY -u 7 -w /a -e A=1 db ls", {"User": "7", "WorkingDir": "/a", "Env": ["A=1"]}),
        ("exec -it web ls", {"Tty": True}),
        ("run --rm -q web", {"Command": [], "Entrypoint": [], "Tty": True, "Slot": 1}),
        ("run --tty=false --interactive=false web ls", {"Command": ["ls"], "Tty": False}),
        ("run --entrypoint 'sh -c' web 'a b'", {"Entrypoint": ["sh", "-c"], "Command": ["a b"]}),
        ("run --entrypoint '' web ls /", {"Entrypoint": ["ls", "/"], "Command": []}),
        ("run --env-from-file vars -e B=3 web", {"Env": ["A=from file", "B=3"]}),
        ("cp -aL web:/a b", {"Target": "shop_web", "Path": "/a", "KeepOwners": True, "FollowLink": True}),
        ("cp --index 2 vars web:/a", {"Target": "shop_web.2", "Purpose": "upload"}),
    ],
)
def test_requests(line: str, asked: dict[str, object], shop: Shop, run: Run) -> None:
    assert run("compose", *shlex.split(line)).err == "shoal: enough\n"
    assert {key: shop.engine.calls[-1].body[key] for key in asked} == asked


@pytest.mark.parametrize(
    ("line", "status", "sentence"),
    [
        ("exec shop_web ls", 1, "no such service: shop_web"),
        ("run id-shop-web", 1, "no such service: id-shop-web"),
        ("-p other exec web ls", 1, "service web is not deployed in other"),
        ("exec -d web ls", 2, "--detach is not supported"),
        ("exec --privileged web ls", 2, "--privileged is not supported"),
        ("run -v a:/b web", 2, "--volume is not supported"),
        ("run --service-ports web", 2, "is not supported"),
        ("run -tT web", 2, "cannot be used with"),
        ('run --entrypoint "\'" web', 2, "no closing quotation"),
        ("run --entrypoint '' web", 2, "needs a command"),
        ("run --env-from-file none web", 2, "none"),
        ("cp --all vars web:/", 2, "--all is not supported"),
        ("cp - web:/", 2, "add --index"),
    ],
)
def test_refusals(line: str, status: int, sentence: str, shop: Shop, run: Run) -> None:
    result = run("compose", *shlex.split(line))
    assert result.status == status, result.err
    assert sentence in result.err, result.err
    assert all(call.method == "GET" or call.path.endswith("/verdict") for call in shop.engine.calls)


def test_a_one_off_needs_its_dependencies_running(shop: Shop, run: Run) -> None:
    shop.services = [
        service("web", needs="api,migrate:service_completed_successfully,mail:required=false"),
        service("api", needs="db:service_healthy,gone,web"),
        service("db", running=0),
        service("migrate", running=0, mode="ReplicatedJob"),
    ]
    result = run("compose", "run", "web")
    assert result.status == 1
    assert "web depends on services that are not running: db, gone." in result.err
    assert not shop.engine.asked("POST", RUN)
    assert run("compose", "run", "--no-deps", "web").err == "shoal: enough\n"


def test_a_copy_goes_into_each_running_replica(shop: Shop, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.tasks.append(task("web", 3, "w3", "failed"))
    targets: list[str] = []
    monkeypatch.setattr(tasks, "copy", lambda session, wanted, **flags: targets.append(wanted.target))
    result = run("compose", "cp", "vars", "web:/a")
    assert targets == ["w1", "w2"]
    assert result.err == "web-1 Copied vars to web-1:/a\nweb-2 Copied vars to web-2:/a\n"


def test_a_project_of_the_same_name_is_not_entered(shop: Shop, run: Run) -> None:
    shop.engine.on("POST", "/shoal/stacks/shop/verdict", {"Objections": ["<another project>"]})
    for line in ("exec web ls", "run web", "cp vars web:/"):
        assert "<another project>" in run("compose", *line.split()).err
    assert run("compose", "-p", "shop", "exec", "web", "ls").err == "shoal: enough\n"


def test_the_right_to_enter_needs_none_to_read_values(shop: Shop, run: Run) -> None:
    shop.engine.on("GET", "/shoal/stacks/shop/variables/values", (403, "it takes the role deployer"))
    assert run("compose", "exec", "web", "ls").err == "shoal: enough\n"
