"""A tunnel runs a command in a task."""

import asyncio
import os
import signal
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Protocol

from cluster.cancellation import cancel_and_wait, whole
from cluster.errors import Forbidden, ShoalError
from cluster.protocol.frames import Frame, Kind
from worker.runtime.commands.session import STDERR, Session
from worker.tunnels.channels import Channel
from worker.tunnels.entered import Entered

SHELL = ("/bin/sh", "-c", "if command -v bash >/dev/null; then exec bash; fi; exec /bin/sh")
GRACE_SECONDS = 2.0
"""A command whose client is gone has so long between SIGHUP and SIGKILL."""
_KILLED = 128 + signal.SIGKILL
_MAX_PENDING = 64
NO_START = "the command could not start"
"""The audit log gets no more than this, as the runtime's reason quotes the command."""

Report = Callable[[str], Awaitable[None]]
"""The audit log gets the reason of a refusal through this."""


class _Streams(Protocol):
    def output(self) -> AsyncGenerator[tuple[int, bytes], None]: ...

    async def write(self, data: bytes) -> None: ...

    async def close_input(self) -> None: ...


async def execute(entered: Entered, channel: Channel, refused: Report) -> int:
    """Run the request's command, and return its exit code. If cancelled, end it and what it has started."""
    request, told = entered.request, listen(channel)
    await entered.ready()
    _check_user(entered)
    session = entered.runtime.open_exec(
        entered.id,
        request.command or SHELL,
        env=request.env,
        user=request.user,
        cwd=request.working_dir,
        tty=request.tty,
        stdin=True,
        privileged=False,
    )

    async def resize(height: int, width: int) -> None:
        session.resize(height, width)

    async def send_signal(number: int) -> None:
        await session.started()
        if (pid := session.pid) and _session_id(session):
            os.killpg(os.getpgid(pid), number)

    try:
        if request.height and request.width:
            session.resize(request.height, request.width)
        await _carry(channel, session, obey(told, resize, send_signal))
        code = await asyncio.shield(session.exit_code)
    finally:
        await whole(_end(session))
    if session.failure:
        entered.must_run()
        await refused(NO_START)
        what = request.command[0] if request.command else "a shell"
        await channel.write(f"shoal: can't run {what}: {session.failure}\r\n".encode(), Kind.STDERR)
    elif code == _KILLED:
        await entered.must_go_on()
    return code


def _check_user(entered: Entered) -> None:
    """A confined client may name another user only where the task could become that user by itself."""
    wanted = entered.request.user
    if not wanted or not entered.confined:
        return
    own, asked = entered.runtime.credentials(entered.id), entered.runtime.credentials(entered.id, wanted)
    same = asked.uid == own.uid and {asked.gid, *asked.groups} <= {own.gid, *own.groups}
    if not same and not {"CAP_SETUID", "CAP_SETGID"} <= {*own.capabilities}:
        raise Forbidden(
            f"task {entered.request.target} runs as user {own.uid} and can't become {wanted}: "
            "only an admin may choose that user"
        )


async def _end(session: Session) -> None:
    """Hang up on a command that still runs, then kill what is left of its session."""
    try:
        await session.started()
        if leader := _session_id(session):
            await asyncio.to_thread(_signal_session, leader, signal.SIGHUP)
            await asyncio.wait((session.exit_code,), timeout=GRACE_SECONDS)
            await asyncio.to_thread(_signal_session, leader, signal.SIGKILL)
    finally:
        session.close()


def _session_id(session: Session) -> int:
    """Return the session that the OCI runtime has made for a command, which need not lead it; or 0."""
    with suppress(ProcessLookupError):
        if (pid := session.pid) and (sid := os.getsid(pid)) != os.getsid(0):
            return sid
    return 0


def _signal_session(leader: int, number: int) -> None:
    """Signal each process group of a session: a shell gives its jobs groups of their own."""
    groups = set()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(ProcessLookupError):
            if os.getsid(pid) == leader:
                groups.add(os.getpgid(pid))
    for group in groups:
        with suppress(ProcessLookupError):
            os.killpg(group, number)


def listen(channel: Channel) -> "asyncio.Queue[Frame]":
    """Return a queue of the client's signals and window sizes."""
    told: asyncio.Queue[Frame] = asyncio.Queue()
    channel.told = lambda frame: told.put_nowait(frame) if told.qsize() < _MAX_PENDING else None
    return told


async def obey(
    told: "asyncio.Queue[Frame]",
    resize: Callable[[int, int], Awaitable[None]],
    send_signal: Callable[[int], Awaitable[None]],
) -> None:
    """Carry out the client's signals and window sizes, until cancelled."""
    while True:
        frame = await told.get()
        with suppress(OSError, ShoalError):  # the process has just ended
            name = frame.payload.decode(errors="replace")
            if frame.kind == Kind.RESIZE:
                await resize(int.from_bytes(frame.payload[:2]), int.from_bytes(frame.payload[2:4]))
            elif frame.kind == Kind.SIGNAL and name in signal.Signals.__members__:
                await send_signal(signal.Signals[name])


async def _carry(channel: Channel, process: _Streams, obeying: Awaitable[None]) -> None:
    """Copy input and output until the output ends."""

    async def feed() -> None:
        while data := await channel.read():
            await process.write(data)
        await process.close_input()

    beside = asyncio.create_task(feed()), asyncio.ensure_future(obeying)
    try:
        async with aclosing(process.output()) as output:
            async for stream, data in output:
                await channel.write(data, Kind.STDERR if stream == STDERR else Kind.DATA)
    finally:
        await cancel_and_wait(*beside)
