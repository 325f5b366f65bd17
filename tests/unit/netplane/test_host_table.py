"""What the host's tables do when the kernel refuses."""

from typing import cast

import pytest

from netplane.errors import NetworkError
from netplane.kernel.netlink.wire import NetlinkSocket
from netplane.rules.host import LAYOUT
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
    assert LAYOUT in kernel.taken[-1]
    assert "delete table ip shoal" in kernel.taken[-1]
    assert "published ports are closed until" in caplog.text
