"""What the host's tables do when the kernel refuses, and when many sandboxes leave."""

from typing import cast

import pytest

from cluster.values.ports import Protocol
from netplane.errors import NetworkError
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.model import HostPort, Interface, Sandbox, SandboxRecord, SandboxSpec
from netplane.rules.table import HostTable


class Kernel:
    """Holds a table of another layout, with a set of another type, which can't be renewed."""

    def __init__(self) -> None:
        self.taken: list[str] = []

    def run(self, commands: str) -> None:
        if "set bridges" in commands and "delete table" not in commands:
            raise NetworkError("nftables: Error: File exists")
        self.taken.append(commands)

    def list(self, what: str) -> str:
        return "table ip shoal {\n\tset bridges {\n\t\ttype iface_index\n\t}\n}\n"

    def close(self) -> None:
        pass


def test_ports_that_can_not_be_carried_over_keep_no_daemon_from_starting(
    caplog: pytest.LogCaptureFixture,
) -> None:
    kernel = Kernel()
    HostTable(kernel, cast(NetlinkSocket, None), {}, {}).start([], [])
    assert "delete table ip shoal" in kernel.taken[-1]
    assert "published ports are closed until" in caplog.text


def publishing(number: int) -> SandboxRecord:
    id, port = f"sandbox{number}", HostPort(Protocol.TCP, 8000 + number, 80)
    link = Interface("net", "eth0", 11, f"shv{number}", 1500, f"10.0.0.{number}", 24, "", "10.0.0.1")
    return SandboxRecord(SandboxSpec(id), Sandbox(id, None, ports=(port,)), (link,))


def test_sandboxes_that_leave_together_take_one_transaction() -> None:
    kernel = Kernel()
    table = HostTable(kernel, cast(NetlinkSocket, None), {}, {})
    first, second, staying = map(publishing, (2, 3, 4))
    table.start([], [first, second, staying])
    kernel.taken.clear()
    table.remove(first, [first, second])
    table.remove(second)
    (commands,) = kernel.taken
    assert commands.count("8002") == commands.count("8003") > 0
    assert "8004" not in commands
