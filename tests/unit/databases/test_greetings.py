"""A node asks a database whether it is starting, on any port, and sends other programs nothing."""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.databases.recognition import engine_at_port
from cluster.databases.redis_access import login_command
from cluster.databases.table import MYSQL, POSTGRES, REDIS, Engine
from cluster.objects import Task
from worker.agent.execution import greetings
from worker.agent.execution.greetings import Answer, Container, database_ports, greet

PING, NOAUTH, LOADING = b"PING\r\n", b"-NOAUTH Authentication required.\r\n", b"-LOADING Redis is loading\r\n"


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(greetings, "_ANSWER_SECONDS", 30)


@contextmanager
def server(*answers: bytes) -> Iterator[tuple[tuple[str, int], list[int], list[bytes]]]:
    """Yield the address and inodes of a listener that gives these answers, and what it is sent."""
    received: list[bytes] = []

    def serve() -> None:
        with listener.accept()[0] as connection:
            replies = iter(answers)
            while question := connection.recv(4096):
                received.append(question)
                connection.sendall(next(replies, b"?"))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname(), [os.fstat(listener.fileno()).st_ino], received
        thread.join(30)


def container(kind: str = "", *args: str) -> Container:
    task = Task(id="t", service_labels={"shoal.database": kind} if kind else {})
    return Container(task, os.getpid(), args, ())


@pytest.mark.parametrize(
    ("kind", "answer", "is_starting"),
    [
        ("postgres", b"E\0\0\0\x30SFATAL\0C57P03\0Mthe database system is starting up\0\0", True),
        ("postgres", b"E\0\0\0\x30SFATAL\0C28000\0Mrole does not exist\0\0", False),
        ("redis", LOADING, True),
        ("redis", b"+PONG\r\n", False),
        ("redis", NOAUTH, False),  # no password is known
    ],
)
def test_the_answer_tells(kind: str, answer: bytes, is_starting: bool) -> None:
    with server(answer) as (address, inodes, _):
        assert greet(container(kind), address, inodes) is (Answer.STARTING if is_starting else Answer.READY)


def test_a_redis_with_a_password_is_asked_again_after_a_login(tmp_path: Path) -> None:
    (tmp_path / "pw").write_text("sesame\n")
    redis = container("redis", "--requirepass", "stale", "sh", "-c", f"P=$(cat {tmp_path}/pw) start")
    with server(NOAUTH, b"-WRONGPASS\r\n", b"+OK\r\n", LOADING) as (address, inodes, received):
        assert greet(redis, address, inodes) is Answer.STARTING
    assert received == [PING, login_command("", "stale"), b"*2\r\n$4\r\nAUTH\r\n$6\r\nsesame\r\n", PING]


@pytest.mark.parametrize("answers", [(b"",), (NOAUTH, b""), (NOAUTH, b"+OK\r\n", b"")])
def test_silence_is_not_readiness(monkeypatch: pytest.MonkeyPatch, answers: tuple[bytes, ...]) -> None:
    monkeypatch.setattr(greetings, "_ANSWER_SECONDS", 0.05)
    with server(*answers) as (address, inodes, _):
        assert greet(container("redis", "--requirepass", "sesame"), address, inodes) is Answer.SILENT


def test_a_silent_program_at_the_usual_port_is_not_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(greetings, "_GUESS_SECONDS", 0.05)
    monkeypatch.setattr(greetings, "engine_at_port", lambda *_: POSTGRES)
    with server(b"") as (address, inodes, _):
        assert greet(container(), address, inodes) is Answer.READY


def test_another_programs_listener_gets_no_password() -> None:
    with server(NOAUTH) as (address, _, received):
        assert greet(container("redis", "--requirepass", "sesame"), address, [1]) is Answer.READY
    assert received == [PING]


@pytest.mark.parametrize(("process", "sent"), [(REDIS, [PING]), (MYSQL, []), (None, [])])
def test_the_listening_process_decides(
    monkeypatch: pytest.MonkeyPatch, process: Engine | None, sent: list[bytes]
) -> None:
    monkeypatch.setattr(greetings, "engine_of_process", {os.getpid(): process}.get)
    with server(LOADING) as (address, inodes, received):
        assert database_ports(container(), {inodes[0]: 6380}) == ({6380} if sent else set())
        assert greet(container(), address, inodes) is (Answer.STARTING if sent else Answer.READY)
    assert received == sent


def test_the_usual_port_is_the_weakest_evidence() -> None:
    assert engine_at_port({}, 5432, None) is POSTGRES
    assert engine_at_port({}, 6379, None) is REDIS
    assert engine_at_port({}, 6379, POSTGRES) is POSTGRES
    assert engine_at_port({"shoal.database": "none"}, 6379, REDIS) is None
