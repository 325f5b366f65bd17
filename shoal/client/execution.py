"""Runs a command in a task, through a tunnel."""

import threading
from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress

from cluster.errors import ShoalError
from cluster.protocol.frames import Kind
from shoal.client.engine.errors import TimedOut
from shoal.client.engine.requests import Engine
from shoal.client.engine.tunnel import Channel, Tunnel
from shoal.client.engine.tunnel_loss import explained_tunnel


def exec_tunnel(
    engine: Engine,
    target: str,
    command: Sequence[str],
    env: Sequence[str],
    user: str,
    workdir: str,
    terminal: tuple[int, int] | None = None,
) -> AbstractContextManager[Tunnel]:
    """Start a command, which ends with the block. `terminal` gives it one of that height and width."""
    height, width = terminal or (0, 0)
    process = {"Command": command, "Env": env, "User": user, "WorkingDir": workdir}
    window = {"Tty": terminal is not None, "Height": height, "Width": width}
    return explained_tunnel(engine, {"Purpose": "exec", "Target": target, **process, **window}, "exec")


def collect(channel: Channel, stdin: bytes, timeout: float) -> tuple[int, bytes, bytes]:
    """Give a command its input, and return its exit code, output and error output. Raises TimedOut."""

    def feed() -> None:
        with suppress(ShoalError):  # `receive` reports it
            channel.write(stdin)
            channel.send(Kind.END)

    late = TimedOut(f"the command has not ended within {timeout:g} s, and is being stopped")
    timer = threading.Timer(min(timeout, threading.TIMEOUT_MAX), channel.deliver, [late])
    output: dict[int, bytearray] = {Kind.DATA: bytearray(), Kind.STDERR: bytearray()}
    threading.Thread(target=feed, daemon=True).start()
    timer.start()
    try:
        while (frame := channel.receive()).kind != Kind.EXIT:
            output.get(frame.kind, bytearray()).extend(frame.payload)
    finally:
        timer.cancel()
    return int.from_bytes(frame.payload), bytes(output[Kind.DATA]), bytes(output[Kind.STDERR])
