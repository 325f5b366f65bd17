"""Runs the programs of DRBD and ext4, a few at a time."""

import asyncio

from cluster.cancellation import whole
from cluster.errors import ShoalError
from worker.runtime.spawn import ENVIRONMENT, find_program

_starting = asyncio.Semaphore(3)
"""The programs of many volumes at once would keep the processor from the node's heartbeats."""
_START_SECONDS = 1.0
"""A program that takes longer makes way: it may wait for a suspended volume, which another must resume."""


class DrbdFailed(ShoalError):
    """A program or the kernel refused an operation."""

    exit_code = 0
    """The program ended with this exit code."""


async def setup(*arguments: str | int) -> str:
    """Run `drbdsetup` like `run`."""
    return await run("drbdsetup", *map(str, arguments))


async def run(program: str, *arguments: str) -> str:
    """Run a program like `run_now`, when it is its turn."""
    await _starting.acquire()
    return await whole(_in_turn(program, arguments))


async def _in_turn(program: str, arguments: tuple[str, ...]) -> str:
    try:
        running = asyncio.create_task(run_now(program, *arguments), name=program)
        await asyncio.wait((running,), timeout=_START_SECONDS)
    finally:
        _starting.release()
    return await running


async def run_now(program: str, *arguments: str) -> str:
    """Run a program to its end, and return its output. Raises DrbdFailed, OSError."""
    process = await asyncio.create_subprocess_exec(
        find_program(program),
        *arguments,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=ENVIRONMENT,
    )
    printed, said = await whole(process.communicate())
    if process.returncode:
        reason = " ".join((said or printed).decode(errors="replace").split())[:300]
        name = f"{program} {arguments[0]}" if program == "drbdsetup" else program
        failure = DrbdFailed(f"{name}: {reason or f'exit code {process.returncode}'}")
        failure.exit_code = process.returncode
        raise failure
    return printed.decode(errors="replace")
