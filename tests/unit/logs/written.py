"""A container's log as conmon writes it, for the tests of what copies it."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.errors import NotFound
from worker.inotify import Inotify
from worker.logs.cursor import Source
from worker.model.container import ContainerConfig, LogConfig

ID = "c" * 64
TIME = 1_700_000_000_000_000_000


def container(driver: str, options: dict[str, str], labels: dict[str, str] | None = None) -> ContainerConfig:
    return ContainerConfig(
        id=ID,
        layers=(),
        name="web",
        args=("serve",),
        env=("STAGE=test",),
        labels=labels or {},
        log=LogConfig(driver, options),
    )


class NoContainers:
    """The logs of a node whose containers are all removed."""

    def read(self, container_id: str, query: object) -> None:
        raise NotFound(container_id)


class Written:
    """The log of a container that runs until `ended` is set. Each write is a second after the last."""

    def __init__(self, folder: Path, inotify: Inotify) -> None:
        self.path, self.ended = folder / "container.log", asyncio.Event()
        self.source = Source(self.path, inotify, self.ended.wait)
        self._second = 20

    def write(self, *lines: bytes, kind: str = "stdout F") -> None:
        prefix = f"2023-11-14T22:13:{self._second}.000000000+00:00 {kind} ".encode()
        self._second += 1
        with self.path.open("ab") as file:
            file.write(b"".join(prefix + line + b"\n" for line in lines))


@asynccontextmanager
async def written(folder: Path) -> AsyncIterator[Written]:
    inotify = Inotify()
    try:
        yield Written(folder, inotify)
    finally:
        inotify.close()


async def until(reached: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not reached():
            await asyncio.sleep(0.005)
