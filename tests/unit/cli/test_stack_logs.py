"""`shoal compose logs` and `shoal stack logs` merge the logs of several services."""

import os
from pathlib import Path

import msgspec
import pytest

from cluster.protocol.log_search import FoundLine
from cluster.seams import SECOND
from cluster.values.timestamps import log_time
from shoal.commands import stack_logs
from shoal.commands.logs import LinePrinter
from tests.fakes.engine_api import Call, FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.project_engine import Shop, service, task

WEB = [(1, "1.old", "removed"), (3, "1.w1", "one"), (4, "2.w2", "two"), (6, "1.w1", "three")]
ALL = "web-1  | removed\ndb-1   | ready\nweb-1  | one\nweb-2  | two\ndb-1   | oops\nweb-1  | three\n"


def _past(engine: FakeEngine, *notes: FoundLine, **logs: list[tuple[int, str, str]]) -> None:
    def search(call: Call) -> bytes:
        name = call.query["service"]
        lines = [
            FoundLine(
                SECOND + time, 2 if text == "oops" else 1, f"{name}.{task}", "host1", f"{text}\n".encode()
            )
            for time, task, text in logs.get(name.removeprefix("shop_"), ())
        ]
        return msgspec.json.Encoder().encode_lines([*lines, *notes])

    engine.on("GET", "/shoal/logs", search)


def _frames(*lines: tuple[int, str, str]) -> bytes:
    texts = (
        f"{log_time(SECOND + time)} com.docker.swarm.task.id={id} {text}\n".encode()
        for time, id, text in lines
    )
    return b"".join(b"\1\0\0\0" + len(text).to_bytes(4) + text for text in texts)


@pytest.fixture
def shop(engine: FakeEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    _past(engine, web=WEB, db=[(2, "1.d1", "ready"), (5, "1.d1", "oops")])
    return Shop(engine, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("line", "out"),
    [
        ("compose logs", ALL),
        ("stack logs shop", ALL),
        ("stack logs shop shop_db", "db-1  | ready\ndb-1  | oops\n"),
        ("compose logs -n 1", "web-2  | two\ndb-1   | oops\nweb-1  | three\n"),
        ("compose logs --tail=0", ""),
        ("compose logs --no-log-prefix db web db", "removed\nready\none\ntwo\noops\nthree\n"),
        ("compose logs -t --index 2 web", "web-2  | 1970-01-01T00:00:01.000000004Z two\n"),
    ],
)
def test_lines_come_in_order_of_time(line: str, out: str, shop: Shop, run: Run) -> None:
    result = run(*line.split())
    assert (result.status, result.out, result.err) == (0, out, "")


def test_the_bounds_go_to_the_managers(shop: Shop, run: Run) -> None:
    run("compose", "logs", "--since", "5", "--until", "7", "-n", "3", "db")
    wanted = {"service": "shop_db", "since": "5.000000000", "until": "7.000000000", "tail": "3"}
    assert shop.engine.asked("GET", "/shoal/logs")[0].query == wanted


def test_prefixes_have_colours_on_a_terminal(shop: Shop, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stack_logs, "to_terminal", lambda: True)
    monkeypatch.delenv("NO_COLOR", raising=False)
    assert run("compose", "logs").out.startswith("\x1b[33mweb-1  | \x1b[0mremoved\n\x1b[36mdb-1   | \x1b[0m")
    assert run("compose", "logs", "--no-color").out == ALL
    monkeypatch.setenv("NO_COLOR", "1")
    assert run("compose", "logs").out == ALL


def test_jobs_count_from_one_and_global_tasks_have_their_node(shop: Shop, run: Run) -> None:
    shop.services, shop.tasks = [service("job", mode="ReplicatedJob"), service("all", mode="Global")], []
    _past(shop.engine, job=[(2, "0.j", "done")], all=[(1, "n1.a", "up")])
    assert run("compose", "-p", "shop", "logs").out == "all-host1  | up\njob-1      | done\n"
    shop.services = []
    assert run("compose", "logs", "job").out == "job-1  | done\n"


def test_a_project_that_is_down_has_its_kept_logs(shop: Shop, run: Run) -> None:
    shop.services = []
    assert run("compose", "logs", "--no-log-prefix").out == "removed\nready\none\ntwo\noops\nthree\n"
    assert run("stack", "logs", "shop", "db").out == "db-1  | ready\ndb-1  | oops\n"


@pytest.mark.parametrize(
    ("line", "status", "sentence"),
    [
        ("compose logs wob", 1, "no such service: wob"),
        ("stack logs none", 1, "nothing found in stack: none"),
        ("compose logs --index 3 web", 1, "has no replica 3"),
        ("compose logs --index 1", 2, "exactly one service"),
        ("compose logs --tail some", 2, "--tail must be a number"),
    ],
)
def test_mistakes(line: str, status: int, sentence: str, shop: Shop, run: Run) -> None:
    result = run(*line.split())
    assert (result.status, result.out) == (status, ""), result.err
    assert sentence in result.err, result.err


def test_what_is_left_out_is_told_once_after_the_lines(shop: Shop, run: Run) -> None:
    _past(shop.engine, FoundLine(warning="a is down"), FoundLine(error="b is lost"), db=[(2, "1.d1", "x")])
    result = run("compose", "logs", "--no-log-prefix")
    assert (result.status, result.out, result.err) == (1, "x\n", "warning: a is down\nshoal: b is lost\n")


def test_following_repeats_no_line_and_takes_up_new_tasks_and_services(shop: Shop, run: Run) -> None:
    shop.services, shop.tasks = [service("web")], shop.tasks[:2]
    shop.engine.on("GET", "/tasks/w3", task("web", 1, "w3"))
    shop.engine.on("GET", "/tasks/c1", task("cache", 1, "c1"))

    def web(_: Call) -> bytes:
        shop.services = [service("cache")]
        return _frames((3, "w1", "one"), (6, "w1", "three"), (5, "w2", "late clock"), (8, "w3", "new task"))

    def cache(_: Call) -> bytes:
        shop.services = []
        return _frames((9, "c1", "new service"))

    shop.engine.on("GET", "/services/id-shop-web/logs", web)
    shop.engine.on("GET", "/services/id-shop-cache/logs", cache)
    result = run("compose", "logs", "-f", "-n", "1")
    shown = [" ".join(line.split()) for line in result.out.splitlines()]
    assert shown[:2] == ["web-2 | two", "web-1 | three"]
    assert sorted(shown[2:]) == ["cache-1 | new service", "web-1 | new task", "web-2 | late clock"]
    assert result.status == 0
    assert shop.engine.asked("GET", "/services/id-shop-cache/logs")[0].query["tail"] == "all"


def test_a_followed_log_that_breaks_off_does_not_pass_for_silence(shop: Shop, run: Run) -> None:
    shop.engine.on("GET", "/services/id-shop-db/logs", b"")
    result = run("compose", "logs", "-f", "db")
    assert (result.status, result.err) == (1, "shoal: the log of shop_db broke off: run the command again\n")


def test_a_reader_that_has_seen_enough_is_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    printer = LinePrinter(raw=False)
    printer.write(1, "task", b"", b"line\n")
    with open(writing, "w") as output, monkeypatch.context() as patch:
        patch.setattr("sys.stdout", output)
        with pytest.raises(SystemExit) as ended:
            printer.flush()
    assert ended.value.code == 0
