"""Recognises the mounts of a container that hold a database, which only one server may write.

Three signs count. The container's command tells before any file exists. A server's process tells of a Redis
that a script has started, and that has not saved yet. Well-known files tell whatever the program is called.
"""

import os
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath

from cluster.databases.recognition import engine_of_files, engine_of_program, engines_started_by
from cluster.databases.table import Engine
from cluster.files import closing_fd
from cluster.volumes.databases import EMBEDDED
from worker.model.container import ContainerConfig, MountPoint
from worker.runtime import rootfs
from worker.volumes.embedded import EmbeddedSearch

MAX_DEPTH = 3
MAX_FOLDERS = 200
MAX_ENTRIES = 500
"""A scan reads at most so many names of each folder."""


def databases_of(
    config: ContainerConfig,
    sources: Collection[str],
    pids: Iterable[int],
    neighbours: Iterable[ContainerConfig] = (),
) -> dict[str, str]:
    """Return the server's name for each of the `sources` in which a container has a database. It may block.

    `neighbours` are other services' containers. The files of a neighbour's server make no database of a
    backup sidecar. A database without a server has the name `EMBEDDED`.
    """
    found = dict((*_by_command(config), *_by_processes(config, pids)))
    for point in config.mounts:
        source = _source(point)
        if source in sources and source not in found and not point.read_only and (name := _by_files(point)):
            served = (pair for each in neighbours for pair in _by_command(each))
            if (source, name) not in served:
                found[source] = name
    return {source: name for source, name in found.items() if source in sources}


def _source(point: MountPoint) -> str:
    return point.volume_name or os.path.normpath("/" + str(point.source).lstrip("/"))


def _by_command(config: ContainerConfig) -> Iterator[tuple[str, str]]:
    environment = dict(each.partition("=")[::2] for each in config.env)
    for engine in engines_started_by(config.args):
        yield from _mounted_at(config, environment.get(engine.folder_variable) or engine.folder, engine)


def _by_processes(config: ContainerConfig, pids: Iterable[int]) -> Iterator[tuple[str, str]]:
    """PostgreSQL, MySQL and Redis make their data folder their working directory."""
    for pid in pids:
        with suppress(OSError):  # the process has ended
            if engine := engine_of_process(pid):
                yield from _mounted_at(config, os.readlink(f"/proc/{pid}/cwd"), engine)


def engine_of_process(pid: int) -> Engine | None:
    """Return the engine whose server a process is. Raises OSError if the process has ended."""
    return engine_of_program(Path(f"/proc/{pid}/comm").read_text(errors="replace").strip())


def _mounted_at(config: ContainerConfig, folder: str, engine: Engine) -> Iterator[tuple[str, str]]:
    around = (each for each in config.mounts if PurePosixPath(config.cwd, folder).is_relative_to(each.target))
    point = max(around, key=lambda each: len(each.target), default=None)
    if engine.folder and point is not None and not point.read_only:
        yield _source(point), engine.name


def has_server_files(folder: Path) -> bool:
    """Return whether a folder of the node holds the files of a database server."""
    return _search(folder, ".") not in ("", EMBEDDED)


def _by_files(point: MountPoint) -> str:
    return "" if point.source is None else _search(point.source, point.subpath or ".")


def _search(source: Path, subpath: str) -> str:
    """Search a mount level by level. No link leads out of it, and what is no folder is skipped."""
    queue = deque([(subpath, 0)])
    embedded = EmbeddedSearch()
    with suppress(OSError), rootfs.opened(source) as root:
        for _ in range(MAX_FOLDERS):
            if not queue:
                break
            path, depth = queue.popleft()
            with (
                suppress(OSError),
                closing_fd(root.open_beneath(path, os.O_DIRECTORY | os.O_NOATIME)) as folder,
            ):
                with os.scandir(folder) as listing:
                    entries = {each.name: each for each in islice(listing, MAX_ENTRIES)}
                if name := server_in(folder, entries):
                    return name
                embedded.look_in(folder, entries)
                if depth < MAX_DEPTH and len(queue) < MAX_FOLDERS:
                    inner = (each.name for each in entries.values() if each.is_dir(follow_symlinks=False))
                    queue += ((f"{path}/{each}", depth + 1) for each in sorted(inner))
    return EMBEDDED if embedded.found else ""


def server_in(folder: int, entries: "dict[str, os.DirEntry[str]]") -> str:
    """Return the name of the server whose files an open folder has, or ""."""

    def exists(path: str) -> bool:
        listed = path.partition("/")[0] in entries or len(entries) == MAX_ENTRIES
        return listed and os.access(path, os.F_OK, dir_fd=folder, follow_symlinks=False)

    def header(name: str) -> bytes:
        if not entries[name].is_file(follow_symlinks=False):
            return b""
        with closing_fd(os.open(name, os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME, dir_fd=folder)) as file:
            return os.read(file, 8)

    engine = engine_of_files(entries, exists, header)
    return engine.name if engine else ""
