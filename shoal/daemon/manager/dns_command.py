"""shoald runs the operator's DNS-01 command for its confined manager (manager/acme/dns_command.py).

The name of a record comes from a deployer, so it reaches the shell only in the environment.
"""

import asyncio
import contextlib
import logging
import os
import re
import signal
import socket
import tempfile

from cluster.cancellation import until_ready
from cluster.system import oom_scores
from cluster.validation.acme import MAX_DNS_COMMAND_BYTES

log = logging.getLogger("shoal.daemon.manager")

TIMEOUT_SECONDS = 300.0
_MAX_RUNNING = 16
_TAIL_BYTES = 2000
_REQUEST = re.compile(
    rb"(present|cleanup) (_acme-challenge\.(?:[a-z0-9-]{1,63}\.){1,127}) ([\w-]{43}) ([^\0]+)"
)


async def serve_dns_command(ours: socket.socket) -> None:
    """Serve one manager process until it closes its end."""
    turns = asyncio.Semaphore(_MAX_RUNNING)
    with ours:
        ours.setblocking(False)
        async with asyncio.TaskGroup() as running:
            while True:
                await turns.acquire()
                await until_ready(ours)
                request, descriptors, _, _ = socket.recv_fds(ours, 1024 + MAX_DNS_COMMAND_BYTES, 1)
                if not descriptors:
                    return
                os.set_inheritable(descriptors[0], False)
                task = running.create_task(_answer(request, descriptors[0]))
                task.add_done_callback(lambda _: turns.release())


async def _answer(request: bytes, descriptor: int) -> None:
    try:
        match = _REQUEST.fullmatch(request)
        arguments = [word.decode(errors="replace") for word in match.groups()] if match else []
        answer = await _run(*arguments) if arguments else "was asked for something else than a challenge"
        with contextlib.suppress(OSError):  # the manager no longer leads, and has hung up
            os.set_blocking(descriptor, False)
            os.write(descriptor, answer.encode())
    finally:
        os.close(descriptor)


async def _run(action: str, record: str, value: str, command: str) -> str:
    """Return `ok`, or what went wrong. The output may hold a token, so only shoald's log has it."""
    environment = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
    environment |= {"SHOAL_ACTION": action, "SHOAL_RECORD": record, "SHOAL_VALUE": value}
    try:
        with tempfile.TemporaryFile() as output:
            process = await asyncio.create_subprocess_exec(
                *("/bin/sh", "-c", command),
                env=environment,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd="/",
                start_new_session=True,
            )
            oom_scores.expose(process.pid)
            try:
                status = await asyncio.wait_for(process.wait(), TIMEOUT_SECONDS)
            except TimeoutError:
                return f"did not end within {TIMEOUT_SECONDS:.0f} s"
            finally:
                if process.returncode is None:
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(process.pid, signal.SIGKILL)
                    await process.wait()
            output.seek(max(0, output.seek(0, os.SEEK_END) - _TAIL_BYTES))
            said = output.read().decode(errors="replace").strip()
    except OSError as error:
        return f"can't be run: {error}"
    if status:
        log.warning("the DNS command failed", extra={"record": record, "status": status, "said": said})
        return f"ended with status {status}; shoald's log on {socket.gethostname()} has its output"
    return "ok"
