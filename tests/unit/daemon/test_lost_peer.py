"""A tunnel tells a lost manager from a slow reader."""

import socket
import struct

import pytest

from shoal.daemon.agent.tunnels import is_lost


@pytest.mark.parametrize(
    ("retransmits", "probes", "silent_seconds", "lost"),
    [
        (0, 5, 10, True),  # idle, and keepalive gets no answer
        (6, 0, 11, True),  # output gets none
        (0, 0, 100, False),  # a full window, whose rare probes are answered
        (0, 1, 100, False),  # one of these probes is under way
        (4, 0, 3, False),  # a short loss
    ],
)
def test_only_a_peer_that_leaves_questions_unanswered_is_lost(retransmits, probes, silent_seconds, lost):
    info = bytes((1, 0, retransmits, probes)).ljust(56, b"\0") + struct.pack("I", silent_seconds * 1000)
    assert is_lost(info) is lost


def test_a_live_connection_is_not_lost():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as c,
    ):
        assert not is_lost(c.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104))
