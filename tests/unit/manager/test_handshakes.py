"""Who comes to the cluster port gets his turn, also when thousands come at once or strangers say nothing."""

import asyncio
import socket
from collections.abc import Iterator

import pytest

from cluster.cancellation import owning
from manager.serving import handshakes
from manager.serving.handshakes import AT_ONCE, Handshakes


class Door:
    """Notes whose handshakes begin; each lasts until it is let through, or for ever."""

    def __init__(self) -> None:
        self.begun: list[socket.socket] = []
        self.open = asyncio.Event()

    async def shake(self, sock: socket.socket) -> None:
        self.begun.append(sock)
        try:
            await self.open.wait()
        finally:
            sock.close()


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0), backlog=256) as listener:
        yield listener


def connected(listener: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Both ends of a new connection, the far one first."""
    far = socket.create_connection(listener.getsockname())
    return far, listener.accept()[0]


async def test_some_at_a_time_and_the_others_in_their_order(listener: socket.socket) -> None:
    door = Door()
    shakes = Handshakes(door.shake)
    pairs = [connected(listener) for _ in range(AT_ONCE + 3)]
    for _, near in pairs:
        shakes.take(near)
    await asyncio.sleep(0)
    assert door.begun == [near for _, near in pairs[:AT_ONCE]]
    pairs[AT_ONCE][0].close()  # who hangs up in line costs no handshake
    await asyncio.sleep(0.01)
    door.open.set()
    await asyncio.sleep(0.01)
    assert door.begun[AT_ONCE:] == [near for _, near in pairs[AT_ONCE + 1 :]]
    assert all(near.fileno() == -1 for _, near in pairs)
    for far, _ in pairs:
        far.close()


async def test_who_stalls_gives_way_and_goes_on(
    listener: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handshakes, "STALLED_SECONDS", 0.02)
    door = Door()
    shakes = Handshakes(door.shake)
    pairs = [connected(listener) for _ in range(AT_ONCE + 1)]
    for _, near in pairs:
        shakes.take(near)
    async with asyncio.timeout(10):
        while len(door.begun) <= AT_ONCE:
            await asyncio.sleep(0.01)
    await asyncio.sleep(0.01)
    assert pairs[0][1].fileno() >= 0
    shakes.close()
    await asyncio.sleep(0.01)
    assert all(near.fileno() == -1 for _, near in pairs)
    for far, _ in pairs:
        far.close()


async def test_a_socket_has_one_owner(listener: socket.socket) -> None:
    async def hand_over(sock: socket.socket) -> None:
        """As asyncio's transports take a socket, and go on with it when the task is cancelled."""
        await asyncio.Event().wait()

    (far, early), (other, late) = connected(listener), connected(listener)
    owning(early, hand_over).cancel()
    begun = owning(late, hand_over)
    await asyncio.sleep(0)
    begun.cancel()
    await asyncio.wait((begun,))
    assert early.fileno() == -1
    assert late.fileno() >= 0
    for sock in (far, other, late):
        sock.close()
