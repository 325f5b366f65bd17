"""Other people's text reaches a terminal as text only, and data stays exact."""

import ast
import io
import json
import sys
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console
from rich.progress import Progress

import shoal
from shoal.cli.text import plain, plain_json
from shoal.commands.engine import image
from shoal.commands.services import stats
from shoal.commands.top import commands
from shoal.commands.top.screen import TASKS, Choice, draw
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli import sample_health, sample_objects, sample_overview, sample_usage, sample_volumes
from tests.unit.cli.conftest import Run

STEERING = "\x1b\x07\x9b\r\x7f\u202e\u2066\u2028\x85"
BAD = f"a\x1b]0;x\x07\nFORGED\t\x1b[2J{STEERING}z"
TIME = "2026-01-01T00:00:00Z"
LABELS = {"com.docker.stack.namespace": BAD, "shoal.version": BAD, "note": BAD, BAD: "key"}

SERVICE = sample_objects.service()
SERVICE["Spec"] |= {"Labels": LABELS, "TaskTemplate": {"ContainerSpec": {"Image": BAD}}}
SERVICE["UpdateStatus"] = {"State": "paused", "Message": BAD, "StartedAt": TIME}
CONFIG = {"ID": "c1", "CreatedAt": TIME, "UpdatedAt": TIME, "Spec": {"Name": "conf", "Labels": LABELS}}
CHANGE = {"Time": TIME, "Version": 3, "User": BAD, "Address": "unix", "Action": "update", "Kind": "service"}
CHANGE |= {"Name": "web", "Differences": [BAD], "Notable": [BAD]}
EXPLAINED = {"ID": "t1", "Summary": BAD, "Profile": {"Text": BAD}, "Why": [BAD], "Advice": [BAD]}
OVERVIEW: dict[str, Any] = {
    "Note": BAD,
    "Problems": [BAD],
    "Nodes": [sample_overview.node(BAD)],
    "Services": [
        sample_usage.SERVICE | sample_overview.service(BAD, ID="s", Image=BAD, Why=[BAD], Advice=[BAD])
    ],
    "Tasks": [{**sample_usage.task(BAD), "Error": BAD}],
}
STEP = {"Stage": "name", "Good": False, "Checked": True, "Text": BAD, "Advice": BAD}
VOLUME = sample_volumes.VOLUME | {"Node": BAD, "Problems": [{"Kind": BAD, "Message": BAD, "Advice": BAD}]}
ANSWERS: dict[str, Any] = {
    "GET /info": {"Name": BAD, "Warnings": [BAD], "Swarm": {"NodeID": "node1id", "Error": BAD}},
    "GET /nodes": [sample_objects.NODE | {"Description": {"Hostname": BAD}}],
    "GET /nodes/node1id": sample_objects.NODE | {"Description": {"Hostname": BAD}},
    "GET /services": [SERVICE],
    "GET /services/web": SERVICE,
    "GET /services/gone": (404, BAD),
    "DELETE /services/gone": (404, BAD),
    "POST /services/svc1/update": {"Warnings": [BAD]},
    "GET /tasks": [sample_objects.task(1, "failed", err=BAD)],
    "GET /configs": [CONFIG],
    "GET /configs/conf": CONFIG,
    "GET /secrets": [CONFIG],
    "GET /secrets/conf": CONFIG,
    "GET /networks": [{"Id": "n1", "Name": BAD, "Driver": "overlay", "Scope": "swarm", "Labels": LABELS}],
    "POST /networks/create": {"Id": "n1", "Warning": BAD},
    "POST /networks/prune": {"NetworksDeleted": [BAD]},
    "GET /containers/json": [
        {"Id": "c1", "Image": BAD, "Command": BAD, "Created": 0, "Status": BAD, "Names": [BAD]}
    ],
    "GET /images/json": [{"Id": "sha256:aa", "RepoTags": [f"{BAD}:1"], "Created": 0, "Size": 1}],
    "GET /shoal/expiries": [],
    "GET /shoal/audit": [CHANGE],
    "GET /shoal/history": [CHANGE],
    "GET /shoal/history/changes": {"Changes": [CHANGE]},
    "POST /shoal/rollback/plan": CHANGE
    | {"Steps": [], "FailedSteps": [], "Changes": [CHANGE], "Sentences": [BAD], "Lost": [BAD]},
    "POST /shoal/plan": {"Sentences": [BAD]},
    "GET /shoal/services/web/explain": EXPLAINED | {"Tasks": [EXPLAINED]},
    "GET /shoal/tasks/web.1/explain": EXPLAINED,
    "GET /shoal/overview": OVERVIEW,
    "GET /shoal/network/trace": {"Steps": [STEP], "Arrives": True, "Summary": BAD},
    "GET /shoal/cluster/health": sample_health.picture("degraded", 0, BAD),
    "GET /shoal/volumes": [VOLUME],
    "GET /shoal/users": [{"Name": BAD, "Role": "viewer", "Stacks": [BAD], "Token": True}],
}
COMMANDS = [
    "audit",
    "audit --format {{.User}}",
    "cluster health",
    "config inspect --pretty conf",
    "config ls",
    "history",
    "history --diff 1 2",
    "image ls",
    "info",
    "network create -d overlay n",
    "network ls",
    "network ls --format {{.Labels}}",
    "network prune -f",
    "network trace web db:80",
    "node inspect --pretty node1id",
    "node ls",
    "node ps node1id",
    "plan service scale web=2",
    "ps",
    "canary ls",
    "rollback --all --to 1 --dry-run",
    "secret inspect --pretty conf",
    "secret ls",
    "service explain web",
    "service inspect --format json web",
    "service inspect --pretty web",
    "service inspect gone",
    "service ls",
    "service ps --no-trunc web",
    "service rm gone",
    "service scale -d web=2",
    "service scale web=2",
    "service stats --no-stream",
    "service stats --no-stream web",
    "stack ls",
    "stack ps shop",
    "stack services shop",
    "task explain web.1",
    "top --once",
    "user ls",
    "volume ls",
]


@pytest.fixture
def hostile(engine: FakeEngine, monkeypatch: pytest.MonkeyPatch) -> FakeEngine:
    """An engine whose users have written BAD wherever they can."""
    monkeypatch.setattr(stats, "REFRESH_SECONDS", 0)
    monkeypatch.setattr(commands, "_SECONDS", 0)
    for route, answer in ANSWERS.items():
        method, path = route.split()
        engine.on(method, path, answer)
    return engine


def assert_only_text(shown: str) -> None:
    assert "FORGED" in shown, "the text is shown"
    assert not set(shown) & set(STEERING + "\t")
    assert not [line for line in shown.splitlines() if line.startswith("FORGED")]


@pytest.mark.parametrize("command", COMMANDS)
def test_text_stays_text(hostile: FakeEngine, run: Run, command: str) -> None:
    done = run(*command.split())
    assert_only_text(done.out + done.err)


def test_a_value_makes_no_column_or_row(hostile: FakeEngine, run: Run) -> None:
    head, row = run("audit").out.splitlines()
    assert row[head.index("ACTION") :].startswith("update")


def test_the_live_screen() -> None:
    assert_only_text("\n".join(line.text for line in draw(OVERVIEW, Choice(TASKS, service="s"), 200, 40)))


def test_a_registry_writes_no_markup() -> None:
    shown = io.StringIO()
    with Progress(console=Console(file=shown)) as progress:
        image.show_progress(progress, [{"status": f"[/bold]{BAD}"}])
    assert_only_text(shown.getvalue())
    assert "[/bold]" in shown.getvalue()


def test_json_is_exact(hostile: FakeEngine, run: Run) -> None:
    assert json.loads(run("audit", "--format", "json").out) == [CHANGE]
    assert json.loads(run("service", "inspect", "--format", "json", "web").out) == [SERVICE]
    assert json.loads(run("audit", "--format", "{{json .}}").out)["User"] == BAD
    assert json.loads(run("audit", "--format", "{{json .User}}").out) == BAD


def test_data_is_exact_for_a_pipe_and_text_for_a_terminal(
    hostile: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    content = f"one\n\ttwo\x1b[2J{STEERING}"
    spec = {"Name": "conf", "Data": b64encode(content.encode()).decode()}
    hostile.on("GET", "/configs/conf", CONFIG | {"Spec": spec})
    label, data = (
        ("service", "inspect", "-f", "{{.Spec.Labels.note}}", "web"),
        ("config", "inspect", "--pretty"),
    )
    assert run(*label).out == f"{BAD}\n"
    assert run(*data, "conf").out.endswith(f"{content}\n")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert run(*label).out == f"{plain(BAD)}\n"
    assert run(*data, "conf").out.endswith(f"one\n\ttwo\\x1b[2J{plain(STEERING)}\n")


@pytest.mark.parametrize("text", ["größe 日本語 שלום", "می\u200cخواهم", "👩\u200d💻", "a\u00a0b", r"C:\new"])
def test_ordinary_text_is_left_alone(text: str) -> None:
    assert plain(text) == text


@given(st.text())
def test_any_text_becomes_one_line_and_json_keeps_it(text: str) -> None:
    assert len(f"<{plain(text)}>".splitlines()) == 1
    assert plain(plain(text)) == plain(text)
    assert json.loads(plain_json(json.dumps(text, ensure_ascii=False))) == text


ROOT = Path(shoal.__file__).parent
PRINTING = [
    f"{folder}/**/*.py"
    for folder in (
        *("cli", "client", "commands", "compose", "deploy", "stack"),
        *("tools/migrate", "tools/upgrade", "tools/install", "tools/doctor", "tools/provision"),
    )
]
WAYS_OUT = {"print", "echo", "secho", "echo_via_pager", "Console"}
HARMLESS = {"click.echo(name)", "click.echo(stack)", "click.echo(answer['Token'])"}
"""What the user has just typed, and what Shoal has made, needs no cleaning."""
OWN_WAYS = {
    "cli/archive_files.py": {"sys.stdout.buffer"},
    "commands/cluster/cluster.py": {"sys.stdout.buffer"},
    "commands/tasks/cp.py": {"sys.stdout.buffer"},
    "commands/logs.py": {"sys.stdout.buffer", "sys.stderr.buffer"},
    "tools/doctor/report.py": {"sys.stdout.buffer"},
    "tools/doctor/trials/runner.py": {"print"},
    "commands/engine/image.py": {"Console"},
    "cli/progress.py": {"Console"},
}
"""Archives, backups, reports and logs are exact; the two live displays call `plain` themselves."""


def ways_out(source: str) -> Iterator[str]:
    """Yield what in the source writes to standard output or error by itself."""
    last_words = {name.rpartition(".")[2] for name in (*WAYS_OUT, "stdout", "stderr")}
    nodes = list(ast.walk(ast.parse(source)))
    parents = {child: node for node in nodes for child in ast.iter_child_nodes(node)}
    for node in nodes:
        if not isinstance(node, ast.Name | ast.Attribute):
            continue
        if (node.id if isinstance(node, ast.Name) else node.attr) not in last_words:
            continue
        name, whole = ast.unparse(node), ast.unparse(parents[node])
        if name.removeprefix("click.") in WAYS_OUT and whole not in HARMLESS:
            yield name
        elif name in ("sys.stdout", "sys.stderr") and not whole.endswith((".isatty", ".close", ".flush")):
            yield whole


def test_nothing_prints_past_the_cleaner() -> None:
    files = {str(path.relative_to(ROOT)): path for pattern in PRINTING for path in ROOT.glob(pattern)}
    assert "click.echo" in ways_out(files.pop("cli/output.py").read_text())
    found = {name: set(ways_out(path.read_text())) for name, path in files.items()}
    assert {name: ways for name, ways in found.items() if ways} == OWN_WAYS, "print with shoal.cli.output"
