"""Processes that a released shoald started are still found, and it can still start its children."""

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path

import pytest

from manager.settings import parse_settings
from netplane.relays import ipv6
from netplane.relays.http_proxy import HttpProxy
from netplane.relays.supervisor import RelaySupervisor, end_all
from shoal.tools.doctor.listening import is_ours

Start = Callable[..., "subprocess.Popen[bytes]"]
FIRST, SECOND = ("-m",), ("-I", "/opt/shoal/cluster/children.py", "-m")
"""What stands before a child's module in the command lines of the two releases."""
CHILDREN = (
    "netplane.names.resolver.process",
    "netplane.relays.http_access_log",
    "manager",
    "netplane.relays.ipv4_relay",
    "netplane.relays.proxy_protocol",
    "netplane.relays.unprivileged",
    "shoal.tools.doctor.report",
    "shoal.tools.support.node",
    "worker.replicated_volumes.capture.process",
)
"""A running shoald of 0.5.0 starts these from the files of the version that replaces it."""


@pytest.fixture
def start() -> Iterator[Start]:
    """Start idle processes whose command lines end in the given words."""

    def started(*words: object) -> "subprocess.Popen[bytes]":
        command = [sys.executable, "-S", "-c", "print(flush=True); input()", *map(str, words)]
        process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        )
        stack.callback(process.kill)
        assert process.stdout is not None
        process.stdout.readline()
        return process

    with ExitStack() as stack:
        yield started


@pytest.mark.parametrize(
    ("words", "file", "today"),
    [
        ((*FIRST, "netplane.proxy_protocol"), "proxy-protocol.json", ()),
        ((*SECOND, "netplane.relays.proxy_protocol"), "proxy-protocol.json", ()),
        ((*SECOND, "netplane.relays.ipv4_relay"), "ipv4-relay.json", (ipv6.RELAY,)),
    ],
)
def test_a_relay_is_adopted_and_ended(
    start: Start, tmp_path: Path, words: tuple[str, ...], file: str, today: tuple[str, ...]
) -> None:
    relay, draining = start(*words, tmp_path / file), start(*words, tmp_path / file)
    (tmp_path / file).write_text(json.dumps({"pid": relay.pid, "ports": {"v1": 4001}}))
    supervisor = RelaySupervisor(tmp_path, *today)
    assert supervisor.running_ports() == {"v1": 4001}
    supervisor.release()
    assert relay.wait() == -signal.SIGTERM
    end_all(tmp_path)
    assert draining.wait() == -signal.SIGKILL


def test_haproxy_is_found_by_its_mark(start: Start, tmp_path: Path) -> None:
    words = ("/usr/sbin/haproxy", "-db", "-L", tmp_path / "http", "-f", "/proc/self/fd/7")
    superseded = start(*words)
    assert not HttpProxy(tmp_path).adopt({})
    assert superseded.wait() == -signal.SIGUSR1
    left = start(*words)
    end_all(tmp_path)
    assert left.wait() == -signal.SIGKILL


@pytest.mark.parametrize("before", [FIRST, SECOND])
def test_managers_are_recognised(before: tuple[str, ...]) -> None:
    assert is_ours(["python", *before, "manager", "--node-id=a"])


@pytest.mark.parametrize("module", CHILDREN)
def test_a_childs_released_module_is_still_a_program(module: str) -> None:
    spec = find_spec(module)
    assert spec is not None
    assert spec.origin is not None
    if spec.submodule_search_locations is not None:
        assert find_spec(f"{module}.__main__")
    else:
        assert 'if __name__ == "__main__":' in Path(spec.origin).read_text()


def test_the_manager_takes_the_flags_of_a_released_shoald() -> None:
    flags = """--user=65521:65521 --node-id=a --state-dir=/raft --certificates=/certificates --socket=/socket
        --listen=0.0.0.0:2377 --advertise=192.0.2.1:2377 --log-level=info --log-format=json --lock-fd=5
        --traces=http://traces --prometheus=http://metrics --acme-directory=https://ca
        --acme-email=a --acme-ca=b"""
    assert parse_settings([*flags.split(), "--join=b=192.0.2.2:2377"]).peers == {"b": "192.0.2.2:2377"}
    assert parse_settings([*flags.split(), "--force-new-cluster"]).force_new_cluster
    assert parse_settings([*flags.split(), "--init={}"]).founding is not None
