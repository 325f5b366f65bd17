"""shoald waits until the resolver of an earlier run reads no more queries, as its names are outdated."""

import subprocess
import sys
from pathlib import Path

import pytest

from netplane.names.resolver.handles import Predecessor

# Its work after the signal stands for the wait for a processor on a busy host.
_SLOW_RESOLVER = """
import asyncio, signal, socket, sys, time
from pathlib import Path
from netplane.names.resolver import channel, handles, messages
from netplane.networks.records import ClusterRecords

folder, pending_seconds = Path(sys.argv[1]), float(sys.argv[2])
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
listener = handles.bind(folder / "resolver.sock")
listener.listen()
print(flush=True)
connection = listener.accept()[0]
connection.setblocking(False)
asyncio.run(channel.send(connection, messages.Handover((), messages.full_batch(ClusterRecords(), ()))))
signal.sigwait({signal.SIGTERM})
end = time.monotonic() + 0.8
while time.monotonic() < end:
    pass
(folder / "reads no more").touch()
time.sleep(pending_seconds)
"""


@pytest.mark.parametrize("pending_seconds", [0, 600], ids=["exits", "awaits another name server"])
async def test_a_slow_resolver_is_awaited_but_not_its_pending_queries(tmp_path: Path, pending_seconds: int):
    command = [sys.executable, "-c", _SLOW_RESOLVER, str(tmp_path), str(pending_seconds)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as resolver:
        try:
            resolver.stdout.readline()
            predecessor = Predecessor()
            assert await predecessor.find(tmp_path / "resolver.sock") is not None
            await predecessor.retire()
            assert (tmp_path / "reads no more").exists()
            if pending_seconds:
                assert resolver.poll() is None
        finally:
            resolver.kill()
