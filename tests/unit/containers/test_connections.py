"""Connections that a container's programs have taken, as the kernel lists them."""

import os
import socket

from worker.containers.inspection.stats import open_connections, taken

LINES = """\
   0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1
   1: 0500000A:0050 0900000A:C350 01 00000000:00000000 00:00000000 00000000     0        0 2 1
   2: 0500000A:0050 0900000A:C351 06 00000000:00000000 00:00000000 00000000     0        0 0 1
   3: 0500000A:9C40 0900000A:1538 01 00000000:00000000 00:00000000 00000000     0        0 3 1
   4: 0100007F:0050 0100007F:C352 01 00000000:00000000 00:00000000 00000000     0        0 4 1
   0: 00000000000000000000000000000000:01BB 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0 5 1
   1: 0000000000000000FFFF00000500000A:01BB 0000000000000000FFFF00000900000A:C353 01 0:0 0:0 0 0 0 6 1
"""


def test_only_open_ones_that_others_made_count() -> None:
    assert taken(LINES) == 2
    assert taken("") == 0


def test_those_of_a_real_process() -> None:
    before = open_connections(os.getpid())
    assert before is not None
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()):
        assert open_connections(os.getpid()) == before, "one to itself"
    assert open_connections(0) is None
