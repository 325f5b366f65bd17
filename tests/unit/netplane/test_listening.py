"""Who listens on a port, as the kernel tells it."""

import os
import select
import socket

import pytest

from netplane.kernel.listening import associations, listeners, listening, program_of, tcp_listeners


def test_what_the_kernel_prints() -> None:
    table = (
        "  sl  local_address rem_address   st\n"
        "   0: 0100007F:0050 00000000:0000 0A 0:0 00:0 00000000     0        0 41 1\n"
        "   1: 00000000000000000000000000000000:0050 0:0 0A 0:0 00:0 00000000     0        0 42 1\n"
        "   2: 00000000:0051 00000000:0000 01 0:0 00:0 00000000     0        0 43 1\n"
    )
    assert listeners(table, 80, "0A") == {"127.0.0.1": 41, "::": 42}
    assert listeners(table, 81, "0A") == {}
    mapped = "sl\n 0: 0000000000000000FFFF00000100007F:0050 0:0 0A 0:0 00:0 0 0 0 44\n"
    assert listeners(mapped, 80, "0A") == {"127.0.0.1": 44}
    ends = " ENDPT SOCK STY SST HBKT LPORT UID INODE LADDRS\n e s 2 10 29 80 0 7 *10.0.1.10 10.0.2.10 \n"
    assert associations(ends, 80) == {"10.0.1.10", "10.0.2.10"}
    assert associations(ends, 81) == set()


def test_the_program_is_found() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        found = listening("tcp", server.getsockname()[1])
        assert found == {"127.0.0.1": os.fstat(server.fileno()).st_ino}
        assert program_of(found.values()).endswith(f"(process {os.getpid()})")
    assert program_of([0]) == ""


@pytest.mark.parametrize("has_tcp_diag", [True, False])
@pytest.mark.parametrize(
    ("bound", "addresses"),
    [("127.0.0.1", ["127.0.0.1"]), ("::ffff:127.0.0.1", ["127.0.0.1"]), ("::", ["::", "0.0.0.0"])],
)
def test_a_listener_is_found_with_its_inode_and_queue(bound, addresses, has_tcp_diag, monkeypatch) -> None:
    with socket.socket(socket.AF_INET6 if ":" in bound else socket.AF_INET) as server:
        server.bind((bound, 0))
        server.listen()
        port, inode = server.getsockname()[1], os.fstat(server.fileno()).st_ino
        with socket.create_connection(("127.0.0.1", port)):
            select.select([server], [], [])
            if not has_tcp_diag:  # the kernel has no module for this experimental number (RFC 3692)
                monkeypatch.setattr(socket, "IPPROTO_TCP", 253)
            found = [each for each in tcp_listeners() if each.inode == inode]
    assert found == [(address, port, "0A", inode, 1) for address in addresses]
