"""A daemon's runtime that takes one container through its life, and is killed at a given step.

Arguments: the runtime's two roots, its cgroup, and the container's layer. For each step that comes on stdin a
child lives that life; then its exit status goes to stdout. Forking spares each child the preparations.
"""

import asyncio
import os
import signal
import sys
from itertools import count
from pathlib import Path

from cluster.seams import SystemClock
from worker.model.container import ContainerConfig
from worker.runtime.oci import OCIRuntime

_CHANGES = ("os.mkdir", "os.rename", "os.remove", "os.rmdir", "os.posix_spawn", "os.chdir")


def kill_at(step: int) -> None:
    """SIGKILL this process before its n-th change of the machine, in whichever thread."""
    steps = count(1)

    def hook(event: str, arguments: tuple[object, ...]) -> None:
        creates = event == "open" and isinstance(arguments[2], int) and arguments[2] & os.O_CREAT
        if (creates or event in _CHANGES) and next(steps) == step:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(hook)


async def live(runtime: OCIRuntime, layer: Path, step: int) -> None:
    await runtime.start()
    config = ContainerConfig(
        id=f"{step:064x}", args=("sleep", "1000"), layers=(layer,), secret_variables=("A=secret",)
    )
    kill_at(step)
    await runtime.create(config)
    await runtime.start_container(config.id)
    await runtime.remove(config.id, force=True)
    await runtime.close()


if __name__ == "__main__":
    root, run, cgroup, layer = sys.argv[1:]
    unstarted = OCIRuntime(Path(root), Path(run), cgroup, clock=SystemClock())
    for line in sys.stdin:
        if not (child := os.fork()):
            asyncio.run(live(unstarted, Path(layer), int(line)))
            os._exit(0)
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
