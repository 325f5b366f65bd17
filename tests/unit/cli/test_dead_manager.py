"""A client notices a manager that has lost power, and says what it then can't know."""

import errno
import shutil
import socket
import subprocess
from unittest.mock import MagicMock, Mock

import pytest

from cluster.errors import ShoalError
from shoal.client.engine import keepalive, ssh
from shoal.client.engine.errors import EngineError, Unreachable
from shoal.client.engine.requests import Engine
from shoal.client.engine.tunnel import Lost
from shoal.commands.tasks import run


def test_a_tcp_connection_times_out_whether_idle_or_sending():
    with socket.create_server(("127.0.0.1", 0)) as server:
        engine = Engine(f"tcp://127.0.0.1:{server.getsockname()[1]}")
        with engine.connect(None) as connection:
            names = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT, socket.TCP_USER_TIMEOUT)
            idle, interval, count, sending = (connection.getsockopt(socket.IPPROTO_TCP, n) for n in names)
            assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert (idle + interval * count, sending) == (20, 20_000)


@pytest.mark.parametrize(("system", "option"), [("darwin", 0x80), ("win32", 5)])
def test_other_systems_count_seconds_and_may_lack_options(monkeypatch, system, option):
    monkeypatch.setattr(keepalive, "sys", Mock(platform=system))
    connection = Mock(family=socket.AF_INET, setsockopt=Mock(side_effect=OSError))
    keepalive.keep_alive(connection)
    connection.setsockopt.assert_called_with(socket.IPPROTO_TCP, option, 20)


def test_a_dead_machine_gets_less_time_than_a_slow_engine(monkeypatch):
    monkeypatch.setattr(socket, "create_connection", connect := Mock(side_effect=TimeoutError))
    with pytest.raises(Unreachable, match="no answer in 10 s"):
        Engine("tcp://127.0.0.1:1").connect(None)
    assert connect.call_args.args[1] == 10


@pytest.mark.parametrize(("code", "raised"), [(errno.EHOSTUNREACH, Unreachable), (errno.ENOSPC, OSError)])
def test_a_stream_without_a_route_breaks_off(monkeypatch, code, raised):
    near, far = socket.socketpair()
    engine = Engine("tcp://127.0.0.1:1")
    monkeypatch.setattr(engine, "connect", lambda _: near)
    monkeypatch.setattr(engine, "_version", "1.44")
    with near, far:
        far.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        with pytest.raises(raised), engine.stream("GET", "/events"):
            raise OSError(code, "failed")


@pytest.mark.skipif(not shutil.which("ssh"), reason="needs OpenSSH's client")
@pytest.mark.parametrize("batch", ["yes", "no"])
@pytest.mark.parametrize("own", ["", "ServerAliveInterval 300"])
def test_ssh_probes_unless_the_user_has_an_interval(monkeypatch, tmp_path, batch, own):
    (config := tmp_path / "config").write_text(f"BatchMode {batch}\n{own}\n")
    real = subprocess.run
    monkeypatch.setattr(
        subprocess, "run", lambda words, **how: real(["ssh", "-F", config, *words[1:]], **how)
    )
    command = ssh.Login(ssh.Destination("127.0.0.1"))._command([], "true")
    assert [word for word in command if "alive" in word] == ([] if own else ["serveraliveinterval=5"])


@pytest.mark.parametrize("error", [EngineError(404, "no service or task"), Unreachable("no engine answers")])
def test_run_says_that_the_exit_code_is_unknown(monkeypatch, error):
    monkeypatch.setattr(run, "_attach", Mock(side_effect=[MagicMock(), error]))
    monkeypatch.setattr(run, "converse", Mock(side_effect=Lost("lost")))
    with pytest.raises(ShoalError, match="exit code is unknown"):
        run._attend(Mock(), "task", False)
