"""In a project's folder, `web` means its service wherever that name finds nothing."""

from pathlib import Path

import msgspec
import pytest

from cluster.protocol.log_search import FoundLine
from shoal.commands import service_names
from shoal.commands.engine import system
from tests.fakes.engine_api import Call, FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.project_engine import COMPOSE, Shop, service


@pytest.fixture
def shop(engine: FakeEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    def search(call: Call) -> bytes:
        line = FoundLine(1, 1, "shop_web.1.w1", "host1", b"hello\n")
        return msgspec.json.encode(line) + b"\n" if call.query["service"] == "shop_web" else b""

    def tunnel(call: Call) -> tuple[int, str]:
        return (409, f"reached {call.body['Target']}") if "_" in call.body["Target"] else (404, "none")

    engine.on("GET", "/shoal/logs", search)
    engine.on("POST", "/shoal/tunnel", tunnel)
    engine.on("POST", "/shoal/stacks/shop-staging/verdict", {"Settled": True})
    return Shop(engine, tmp_path, monkeypatch)


@pytest.mark.parametrize("line", ["logs web", "logs shop_web", "service logs web"])
def test_logs(line: str, shop: Shop, run: Run) -> None:
    result = run(*line.split())
    assert (result.status, result.out) == (0, "shop_web.1.w1@host1    | hello\n")
    assert "shop_web" in result.err


@pytest.mark.parametrize(
    ("line", "target"),
    [
        ("exec web sh", "shop_web"),
        ("exec web.2", "shop_web.2"),
        ("-e staging exec web", "shop-staging_web"),
        ("cp web:/a .", "shop_web"),
        ("forward 0:db:5432", "shop_db"),
    ],
)
def test_tunnels(line: str, target: str, shop: Shop, run: Run) -> None:
    assert run(*line.split()).err == f"shoal: reached {target}\n"


@pytest.mark.parametrize(
    ("line", "method", "path"),
    [
        ("run web true", "POST", "/shoal/services/shop_web/run"),
        ("service inspect web", "GET", "/services/shop_web"),
        ("service ps web", "GET", "/tasks"),
        ("service scale -d web=3", "POST", "/services/id-shop-web/update"),
        ("service update -d --force web", "POST", "/services/id-shop-web/update"),
        ("service explain --json web", "GET", "/shoal/services/shop_web/explain"),
        ("task explain --json web.1", "GET", "/shoal/tasks/shop_web.1/explain"),
    ],
)
def test_commands_say_which_service_they_use(line: str, method: str, path: str, shop: Shop, run: Run) -> None:
    shop.tasks = []
    if "explain" in line:
        shop.engine.on(method, path, {})
    assert run(*line.split()).err.startswith("using shop_web")
    assert shop.engine.asked(method, path)


def test_history(shop: Shop, run: Run) -> None:
    shop.engine.on("GET", "/shoal/history", lambda call: [] if call.query["service"] == "web" else (409, "x"))
    assert run("history", "web").err == "shoal: x\n"
    assert shop.engine.calls[-1].query["service"] == "shop_web"


def written(shop: Shop) -> list[str]:
    """Asking for a verdict is a POST, but changes nothing."""
    return [
        each.path for each in shop.engine.calls if each.method != "GET" and not each.path.endswith("/verdict")
    ]


def test_a_command_that_destroys_only_names_the_service(shop: Shop, run: Run) -> None:
    result = run("service", "rm", "web")
    assert result.status == 1
    assert "e.sock service rm shop_web`" in result.err
    assert written(shop) == ["/services/web"]


def test_what_a_name_finds_by_itself_stays(shop: Shop, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = service("x")
    plain["Spec"]["Name"] = "web"
    shop.engine.on("GET", "/services/web", plain)
    shop.engine.on("GET", "/services/db", service("api", stack="other"))
    inspect = ("service", "inspect", "--format", "{{.Spec.Name}}")
    by_name, by_id = run(*inspect, "web"), run(*inspect, "db")
    assert (by_name.out, by_name.err, by_id.out) == ("web\n", "", "other_api\n")
    assert by_id.err == "warning: db begins the id of other_api; the project's service is shop_db\n"
    monkeypatch.setattr(service_names, "can_redraw", lambda: True)
    assert "web is not of this folder's project" in run(*inspect, "web").err


def test_a_name_in_another_stack_is_not_the_projects(shop: Shop, run: Run) -> None:
    other = service("cache", stack="shop_old")
    shop.services.append(other)
    shop.engine.on("GET", "/services/shop_old_cache", other)
    assert run("service", "inspect", "old_cache").status == 1


def test_outside_a_project_the_error_stays(shop: Shop, run: Run) -> None:
    Path("compose.yaml").unlink()
    assert run("exec", "web").err == "shoal: none\n"
    assert run("logs", "web").err == "shoal: no answer for GET /containers/web/json\n"


def test_no_environment_is_guessed(shop: Shop, run: Run) -> None:
    for line in (
        "exec -e staging web",
        "run -e staging web",
        "compose exec -e pr-1 web",
        "compose run -e a web",
    ):
        result = run(*line.split())
        assert result.status == 2
        assert "Name an environment before the command" in result.err
    assert not written(shop)
    Path("compose.yaml").write_text(COMPOSE + "x-shoal: {environments: {production: {}}}\n")
    for line in ("exec web", "logs web", "service logs web", "service inspect web", "cp web:/a ."):
        (error,) = run(*line.split()).err.splitlines()
        assert "specify one of these environments" in error
        assert "shop_web" in run(*error.split("`")[1].split()[1:]).err
    assert "hello" in run("logs", "web", "-e", "production").out
    assert run("exec", "-e", "A=hush", "web").err.endswith("-e production exec …`\n")


def test_ps_hints_at_compose_on_a_terminal(shop: Shop, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.engine.on("GET", "/containers/json", [])
    assert run("ps").err == ""
    monkeypatch.setattr(system, "to_terminal", lambda: True)
    assert "e.sock compose ps` shows shop" in run("ps").err
    Path("compose.yaml").unlink()
    assert run("ps").err == ""
