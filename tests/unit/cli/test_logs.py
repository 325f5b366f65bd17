"""`shoal service logs`: what stands before a line, and whose logs they are."""

from typing import Any

import msgspec
import pytest

from cluster.protocol.log_search import FoundLine
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.beside_docker.cluster import NODES, TASKS, WEB, furnish
from tests.unit.cli.conftest import Run

TASK = TASKS[1]["ID"]  # web.1 on host2; there is a web.10, so that names are as wide


def _frame(text: str) -> bytes:
    return b"\1\0\0\0" + len(text).to_bytes(4, "big") + text.encode()


@pytest.fixture
def logs(engine: FakeEngine) -> FakeEngine:
    """`plain` has written one line, in the task `TASK`."""
    furnish(engine)
    given = f"colour=red,com.docker.swarm.node.id={NODES[1]['ID']},com.docker.swarm.task.id={TASK}"
    for path in ("/services/id-plain/logs", f"/tasks/{TASK}/logs"):
        engine.on("GET", path, _frame(f"{given} hello\n"))
    engine.on("GET", f"/tasks/{TASK}", TASKS[1])
    return engine


@pytest.mark.parametrize(
    ("flags", "line"),
    [
        ([], f"web.1.{TASK[:12]}@host2     | hello"),
        (["--no-trunc"], f"web.1.{TASK}@host2     | hello"),
        (["--no-task-ids"], "web.1@host2     | hello"),
        (["--no-task-ids", "--no-resolve"], f"id-web.1@{NODES[1]['ID']}     | hello"),
        (["--no-task-ids", "--details"], "web.1@host2     | colour=red hello"),
    ],
)
def test_what_stands_before_a_line(flags: list[str], line: str, logs: FakeEngine, run: Run) -> None:
    assert run("service", "logs", *flags, "plain").out == f"{line}\n"


def test_a_task_has_logs_of_its_own(logs: FakeEngine, run: Run) -> None:
    assert run("service", "logs", "--no-task-ids", TASK).out == "web.1@host2    | hello\n"


def test_a_terminals_output_is_shown_as_it_is(logs: FakeEngine, run: Run) -> None:
    assert WEB["TaskTemplate"]["ContainerSpec"]["TTY"]
    logs.on("GET", "/services/id-web/logs", b"raw\r\n")
    for flags in ([], ["--raw"], ["--follow"]):
        assert run("service", "logs", *flags, "web").out == "raw\r\n"
        assert logs.asked("GET", "/services/id-web/logs")[-1].query["details"] == "false"


@pytest.mark.parametrize(
    ("since", "asked"),
    [("1767355200.5", "1767355200.500000000"), ("2026-01-02T12:00Z", "1767355200.000000000")],
)
def test_since(since: str, asked: str, logs: FakeEngine, run: Run) -> None:
    run("service", "logs", "--raw", "--since", since, "plain")
    call: Any = logs.asked("GET", "/services/id-plain/logs")[-1]
    assert call.query["since"] == asked


def test_an_age_counts_from_now(logs: FakeEngine, run: Run) -> None:
    run("service", "logs", "--raw", "--since", "10m", "plain")
    assert float(logs.asked("GET", "/services/id-plain/logs")[-1].query["since"]) > 1.7e9
    assert "--since" in run("service", "logs", "--since", "someday", "plain").err


def _found(engine: FakeEngine, *lines: FoundLine) -> None:
    engine.on("GET", "/shoal/logs", b"".join(msgspec.json.encode(line) + b"\n" for line in lines))


@pytest.mark.parametrize(
    ("flags", "out"),
    [
        ([], "a.1@n    | end\na.2@n    | last\n"),
        (["--raw"], "end\nlast"),
        (["--grep", "x", "--tail", "1"], "a.2@n    | last\n"),
    ],
)
def test_found_lines_without_a_newline_stay_apart(flags, out, logs: FakeEngine, run: Run) -> None:
    _found(logs, FoundLine(1, 1, "a.1.x", "n", b"end"), FoundLine(2, 1, "a.2.y", "n", b"last"))
    assert run("service", "logs", "--no-task-ids", *flags, "plain").out == out


@pytest.mark.parametrize("arguments", [["plain", "--grep", "\udcff"], ["\udcff"]], ids=["text", "name"])
def test_an_argument_that_is_not_utf8_is_refused(arguments, logs: FakeEngine, run: Run) -> None:
    assert "is not valid UTF-8" in run("service", "logs", *arguments).err


def test_followed_lines_stay_apart_and_parts_are_joined(logs: FakeEngine, run: Run) -> None:
    long = "x" * (1 << 20)
    parts = [("a", "end"), ("b", long), ("b", "rest\n"), ("b", long), ("a", "last")]
    frames = b"".join(_frame(f"com.docker.swarm.task.id={task} {text}") for task, text in parts)
    logs.on("GET", "/services/id-plain/logs", frames)
    out = run("service", "logs", "--follow", "plain").out.replace(long, "…")
    assert out == "a    | end\nb    | …rest\nb    | …\na    | last\n"


def test_lines_that_arrive_together_are_written_together_and_in_order(
    logs: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes: list[tuple[int, bytes]] = []
    monkeypatch.setattr("shoal.commands.logs._write", lambda *write: writes.append(write))
    _found(logs, *(FoundLine(n, stream, "a.1.x", "n", b"%d\n" % n) for n, stream in enumerate((1, 1, 2, 1))))
    run("service", "logs", "--raw", "plain")
    assert writes == [(1, b"0\n1\n"), (2, b"2\n"), (1, b"3\n")]


def test_a_search_that_breaks_off_says_so_after_its_lines(logs: FakeEngine, run: Run) -> None:
    line = msgspec.json.encode(FoundLine(1, 1, "a.1.x", "n", b"one\n"))
    logs.on("GET", "/shoal/logs", line + b"\n" + line[:-5])
    result = run("service", "logs", "--raw", "plain")
    assert result.out == "one\n"
    assert "broke off" in result.err


def test_a_removed_service_whose_logs_are_withheld_is_not_called_unknown(logs: FakeEngine, run: Run) -> None:
    _found(logs, FoundLine(warning="you may not read them", withheld=True))
    assert run("service", "logs", "gone").err == "warning: you may not read them\n"
    _found(logs, FoundLine(warning="a node is down"))
    assert len(run("service", "logs", "gone").err.splitlines()) == 2, "the warning, and that it is unknown"


@pytest.mark.parametrize("flags", [["--grep", "x"], ["--since", "1m"], ["--until", "9h"]])
def test_no_match_in_a_removed_service_is_no_error(flags: list[str], logs: FakeEngine, run: Run) -> None:
    line = msgspec.json.encode(FoundLine(1, 1, "gone.1.x", "n", b"one\n")) + b"\n"
    logs.on(
        "GET", "/shoal/logs", lambda call: line if call.query == {"service": "gone", "tail": "1"} else b""
    )
    result = run("service", "logs", *flags, "gone")
    assert (result.status, result.out, result.err) == (0, "", "")
    assert "no service or task never" in run("service", "logs", *flags, "never").err


def test_the_tail_of_shoal_logs_counts_for_the_whole_service(logs: FakeEngine, run: Run) -> None:
    _found(logs, *(FoundLine(at, 1, f"a.1.{at}", "n", b"x\n") for at in (1, 2, 3)))
    assert run("logs", "plain", "--tail", "2").out == "a.1.2@n    | x\na.1.3@n    | x\n"


def test_a_followed_tail_leaves_out_replaced_tasks(logs: FakeEngine, run: Run) -> None:
    states = ("shutdown", "running")
    logs.on("GET", "/tasks", [TASKS[1] | {"ID": each, "Status": {"State": each}} for each in states])
    frames = (_frame(f"com.docker.swarm.task.id={each} x\n") for each in states)
    logs.on("GET", "/services/id-plain/logs", b"".join(frames))
    assert run("logs", "plain", "-f", "--tail", "2").out == "web.1.running@host2    | x\n"
