"""These helpers keep work and sockets consistent when an asyncio task is cancelled."""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


async def whole(step: Coroutine[Any, Any, T]) -> T:
    """Run a step to its end, shielded from cancellation. A cancelled caller is cancelled afterwards."""
    task = asyncio.ensure_future(step)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        while not task.done():
            try:
                await asyncio.wait((task,))
            except asyncio.CancelledError:
                continue
        if not task.cancelled():
            task.exception()
        raise


async def cancel_and_wait(*tasks: asyncio.Future[Any]) -> list[Any]:
    """Cancel the tasks, wait until all have ended, and return the result or the exception of each."""
    for task in tasks:
        task.cancel()
    return await asyncio.gather(*tasks, return_exceptions=True)


async def race(*work: Awaitable[object]) -> int:
    """Run all until one ends, and return its position or raise its error. The others are cancelled."""
    running = [asyncio.ensure_future(each) for each in work]
    try:
        done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
        for each in done:
            each.result()
        return min(map(running.index, done))
    finally:
        for each in running:
            each.cancel()
        await asyncio.wait(running)


async def until_ready(descriptor: int | socket.socket, *, writing: bool = False) -> None:
    """Wait until a descriptor can be read, or written. The loop watches it no longer than that."""
    loop = asyncio.get_running_loop()
    add, remove = (loop.add_writer, loop.remove_writer) if writing else (loop.add_reader, loop.remove_reader)
    ready: asyncio.Future[None] = loop.create_future()
    add(descriptor, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        remove(descriptor)


def owning(
    sock: socket.socket, work: Callable[[socket.socket], Coroutine[Any, Any, None]]
) -> asyncio.Task[None]:
    """Begin `work`, which owns the socket from its first step on.

    A task that is cancelled before that runs none of its code: then the socket is closed here. Later, it may
    be a transport's. Closed behind the transport's back, its number would go to the next connection, whose
    events asyncio would then give to the wrong one, or to none.
    """
    begun = False

    async def run() -> None:
        nonlocal begun
        begun = True
        await work(sock)

    task = asyncio.get_running_loop().create_task(run())
    task.add_done_callback(lambda _: None if begun else sock.close())
    return task
