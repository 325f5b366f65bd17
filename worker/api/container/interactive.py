"""Copies bytes between a client and a process's standard streams, for attach and exec."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Protocol

from cluster.errors import InvalidArgument
from worker.api.http import frame

DETACH = b"\x10\x11"
"""Control-P, Control-Q are docker's default detach keys."""


class Client(Protocol):
    """A client is attached to a process's streams."""

    async def read(self) -> bytes:
        """Return the client's next data; empty once it has closed its side."""

    async def write(self, data: bytes) -> None:
        """Send data to the client. Raises ConnectionError if it has gone."""

    async def gone(self) -> None:
        """Return when a client that has closed its side has disconnected."""


class Streams(Protocol):
    """This interface gives access to a process's standard streams."""

    def output(self) -> AsyncGenerator[tuple[int, bytes], None]:
        """Yield the process's output as stream number and data, until it ends."""

    async def write(self, data: bytes) -> None:
        """Write data to the process's stdin."""

    async def close_input(self) -> None:
        """Close the process's stdin."""


def detach_keys(text: str) -> bytes:
    """Parse detach keys such as `ctrl-p,ctrl-q` or `ctrl-a,d` into bytes. Raises InvalidArgument."""
    if not text:
        return DETACH
    keys = bytearray()
    for key in text.split(","):
        name = key.lower()
        if len(key) == 1 and key.isascii():
            keys += key.encode()
        elif len(name) == 6 and name.startswith("ctrl-") and "@" <= name[5].upper() <= "_":
            keys.append(ord(name[5].upper()) & 0x1F)
        else:
            raise InvalidArgument(f"invalid detach keys ({text}) provided: unknown character '{key}'")
    return bytes(keys)


class Detached(Exception):
    """The user typed the detach keys; `before` is the input that must still be passed on."""

    def __init__(self, before: bytes) -> None:
        super().__init__()
        self.before = before


class Escape:
    """This scanner finds the detach keys in the input, and holds back what may be their beginning."""

    def __init__(self, keys: bytes) -> None:
        self._keys, self._held = keys, b""

    def feed(self, data: bytes) -> bytes:
        """Return the input to pass to the process. Raises Detached."""
        data = self._held + data
        if self._keys in data:
            raise Detached(data.partition(self._keys)[0])
        most = min(len(self._keys) - 1, len(data))
        held = next((n for n in range(most, 0, -1) if data.endswith(self._keys[:n])), 0)
        passed, self._held = data[: len(data) - held], data[len(data) - held :]
        return passed


@dataclass(frozen=True)
class Pair:
    """A Pair holds a process's streams and a client's options: `raw` (no frames), `streams` (1, 2)."""

    process: Streams
    raw: bool
    stdin: bool
    streams: frozenset[int]


async def carry(client: Client, pair: Pair, *, keys: bytes | None) -> bool:
    """Copy both ways until the output ends or the client leaves; return True if it typed `keys`."""
    process = pair.process

    async def down() -> None:
        # Closed at once: who drains the process afterwards must be the only one that waits for its output.
        async with aclosing(process.output()) as output:
            async for stream, data in output:
                if stream in pair.streams:
                    await client.write(data if pair.raw else frame(stream, data))

    async def up() -> None:
        escape = Escape(keys) if keys else None
        try:
            while data := await client.read():
                if pair.stdin:
                    await process.write(escape.feed(data) if escape else data)
        except Detached as left:
            await process.write(left.before)
            raise
        if pair.stdin:
            await process.close_input()

    leaving: asyncio.Task[None] | None = None
    downward, upward = asyncio.create_task(down()), asyncio.create_task(up())
    try:
        await asyncio.wait((downward, upward), return_when=asyncio.FIRST_COMPLETED)
        if upward.done() and not isinstance(upward.exception(), Detached):
            leaving = asyncio.create_task(client.gone())
            await asyncio.wait((downward, leaving), return_when=asyncio.FIRST_COMPLETED)
        return upward.done() and isinstance(upward.exception(), Detached)
    finally:
        for task in (downward, upward, *((leaving,) if leaving else ())):
            task.cancel()
            with suppress(asyncio.CancelledError, OSError, Detached):
                await task
