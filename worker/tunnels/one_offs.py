"""A tunnel attaches a client to a one-off, which starts only then (cluster/protocol/one_offs.py)."""

import asyncio
from collections.abc import Callable

from cluster.cancellation import cancel_and_wait
from cluster.errors import FailedPrecondition
from cluster.objects import Task
from cluster.protocol.frames import Kind
from worker.containers.one_offs import OneOffs, Streams
from worker.runtime.commands.session import STDERR
from worker.tunnels.channels import Channel
from worker.tunnels.commands import NO_START, Report, listen, obey
from worker.tunnels.entered import Entered

_LOOK_SECONDS = 0.05
_ARRIVES_WITHIN_LOOKS = 200
"""A tunnel may overtake its task's assignment."""
_NOT_STARTED = 125
"""This is the exit code of a command that never ran, as with `docker run`."""


async def attach(
    entered: Entered, channel: Channel, one_offs: OneOffs, task: Callable[[], Task | None], refused: Report
) -> int:
    """Carry the streams of a one-off until it ends, and return its exit code. `task` returns its task."""
    runtime, id, told = entered.runtime, entered.id, listen(channel)
    await _arrival(task)
    if notice := one_offs.interruption(id):
        await channel.write(f"shoal: {notice}\r\n".encode(), Kind.STDERR)
    if (state := entered.state()).finished_at:
        return state.exit_code
    early: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def show(stream: int, data: bytes) -> None:
        await channel.write(data, Kind.STDERR if stream == STDERR else Kind.DATA)

    async def resize(height: int, width: int) -> None:
        if streams.attached.connected.done():
            await runtime.settled(id)
            await asyncio.to_thread(runtime.resize, id, height, width)

    async def send_signal(number: int) -> None:
        if streams.attached.connected.done():
            await runtime.settled(id)
            await runtime.signal(id, number)
        elif not early.done():  # as during a long pull
            early.set_result(128 + number)

    with one_offs.client(id, show, running=state.running) as streams:
        if streams.input_is_partial:
            raise FailedPrecondition("a part of the command's input was lost with the connection")
        beside = (
            asyncio.create_task(_feed(channel, streams, typed=_has_terminal(task()))),
            asyncio.create_task(obey(told, resize, send_signal)),
        )
        try:
            while not (streams.attached.connected.done() or _is_over(task())):
                await asyncio.wait((streams.attached.connected, early), timeout=_LOOK_SECONDS)
                if early.done():
                    return early.result()
            if streams.attached.connected.done():
                await asyncio.wait((streams.passing,))
                await runtime.settled(id)
            if entered.state().started_at:
                code = (await runtime.wait(id)).exit_code
                if not code and streams.passing.cancelled():
                    raise FailedPrecondition("the command exited with 0, but its output may be incomplete")
                return code
            await refused(NO_START)
            return await _not_started(entered, channel, task)
        finally:
            await cancel_and_wait(*beside)


async def _arrival(task: Callable[[], Task | None]) -> None:
    for _ in range(_ARRIVES_WITHIN_LOOKS):
        if task() is not None:
            return
        await asyncio.sleep(_LOOK_SECONDS)
    raise FailedPrecondition("the node does not have the one-off")


async def _feed(channel: Channel, streams: Streams, *, typed: bool) -> None:
    """Pass the input on. If the client goes, the input stays open: half of it must not pass for the whole."""
    while data := await channel.read():
        streams.input_is_partial = not typed
        await streams.attached.write(data)
    streams.input_is_partial = False
    if not typed:  # conmon would stop sending to a terminal's client
        await streams.attached.close_input()
    await channel.send(Kind.DELIVERED)


async def _not_started(entered: Entered, channel: Channel, task: Callable[[], Task | None]) -> int:
    """Tell the client why the command never ran, and return the exit code for that."""
    ended, state = task(), entered.state()
    why = state.error or (ended.status.error if ended else "") or "it was stopped"
    await channel.write(f"shoal: the command was not run: {why}\r\n".encode(), Kind.STDERR)
    return state.exit_code if state.exit_code in (126, 127) else _NOT_STARTED


def _is_over(task: Task | None) -> bool:
    return task is None or task.status.state.terminal


def _has_terminal(task: Task | None) -> bool:
    return task is not None and task.spec.container_spec is not None and task.spec.container_spec.tty
