"""Recognises the mounts of a container that hold a database, which only one server may write.

Three signs count. The container's command tells before any file exists. A server's process tells of a Redis
that a script has started, and that has not saved yet. Well-known files tell whatever the program is called.
"""

import os
import re
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from cluster.files import closing_fd
from cluster.volumes.databases import EMBEDDED, REDIS
from worker.model.container import ContainerConfig, MountPoint
from worker.runtime import rootfs
from worker.volumes.embedded import EmbeddedSearch

MAX_DEPTH = 3
MAX_FOLDERS = 200
MAX_ENTRIES = 500
"""A scan reads at most so many names of each folder."""


class Server(NamedTuple):
    """A row of the table of database servers."""

    name: str
    files: tuple[str, ...]
    """Each entry lists paths that must all exist in one folder: a single name could be an upload."""
    programs: tuple[str, ...] = ()
    folder: str = "."
    """The programs keep their data here, unless the environment has the `variable`."""
    variable: str = ""


_REDIS = Server(REDIS, ("appendonlydir/appendonly.aof.manifest",), ("redis-server", "valkey-server"))
SERVERS = (
    Server(
        "PostgreSQL",
        ("PG_VERSION global/", "PG_VERSION postmaster.pid"),
        ("postgres", "postmaster"),
        "/var/lib/postgresql/data",
        "PGDATA",
    ),
    Server(
        "MySQL or MariaDB",
        ("ibdata1 mysql/", "ibdata1 ib_logfile0", "ibdata1 mysql.ibd", "aria_log_control mysql/"),
        ("mysqld", "mariadbd"),
        "/var/lib/mysql",
    ),
    Server("MongoDB", ("WiredTiger WiredTiger.wt", "WiredTiger mongod.lock"), ("mongod",), "/data/db"),
    _REDIS,
    Server(
        "RabbitMQ",
        (".erlang.cookie mnesia/", "msg_stores/vhosts/", "schema.DAT cluster_nodes.config"),
        ("rabbitmq-server",),
        "/var/lib/rabbitmq/mnesia",
        "RABBITMQ_MNESIA_BASE",
    ),
    Server("etcd", ("member/wal/ member/snap/",)),
    Server("Elasticsearch or OpenSearch", ("node.lock _state/",)),
    Server("Prometheus", ("chunks_head/ wal/",)),
)
_BY_PROGRAM = {program: server for server in SERVERS for program in server.programs}
_COMMAND = re.compile(
    r"(?:^|[;&\n]|\bexec |sh -\w*c |entrypoint(?:\.sh)? | -- ) ?(?:/[\w./-]*/)?"
    rf"({'|'.join(_BY_PROGRAM)})(?!\S)"
)
"""This matches a program where a command begins, so not in `pg_dump -h postgres`."""
_REDIS_FILES = {"dump.rdb": (b"REDIS", b"VALKEY"), "appendonly.aof": (b"REDIS", b"*")}
_BESIDE_REDIS = (".rdb", ".aof", ".conf", ".acl", ".log", ".pid", "lost+found", "appendonlydir")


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
    for program in _COMMAND.findall(" ".join(config.args)):
        server = _BY_PROGRAM[program]
        yield from _mounted_at(config, environment.get(server.variable) or server.folder, server)


def _by_processes(config: ContainerConfig, pids: Iterable[int]) -> Iterator[tuple[str, str]]:
    """PostgreSQL, MySQL and Redis make their data folder their working directory."""
    for pid in pids:
        with suppress(OSError):  # the process has ended
            if server := _BY_PROGRAM.get(Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()):
                yield from _mounted_at(config, os.readlink(f"/proc/{pid}/cwd"), server)


def _mounted_at(config: ContainerConfig, folder: str, server: Server) -> Iterator[tuple[str, str]]:
    around = (each for each in config.mounts if PurePosixPath(config.cwd, folder).is_relative_to(each.target))
    point = max(around, key=lambda each: len(each.target), default=None)
    if point is not None and not point.read_only:
        yield _source(point), server.name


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
            with suppress(OSError), closing_fd(root.open_beneath(path, os.O_DIRECTORY)) as folder:
                with os.scandir(folder) as listing:
                    entries = {each.name: each for each in islice(listing, MAX_ENTRIES)}
                if name := _server_of(folder, entries):
                    return name
                embedded.look_in(folder, entries)
                if depth < MAX_DEPTH and len(queue) < MAX_FOLDERS:
                    inner = (each.name for each in entries.values() if each.is_dir(follow_symlinks=False))
                    queue += ((f"{path}/{each}", depth + 1) for each in sorted(inner))
    return EMBEDDED if embedded.found else ""


def _server_of(folder: int, entries: "dict[str, os.DirEntry[str]]") -> str:
    def exists(path: str) -> bool:
        listed = path.partition("/")[0] in entries or len(entries) == MAX_ENTRIES
        return listed and os.access(path, os.F_OK, dir_fd=folder, follow_symlinks=False)

    for server in SERVERS:
        if any(all(map(exists, paths.split())) for paths in server.files):
            return server.name
    # Redis may have a single file. That counts only with its header, and not among uploads.
    for name in entries.keys() & _REDIS_FILES.keys():
        if entries[name].is_file(follow_symlinks=False) and all(e.endswith(_BESIDE_REDIS) for e in entries):
            with closing_fd(os.open(name, os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)) as file:
                if os.read(file, 8).startswith(_REDIS_FILES[name]):
                    return _REDIS.name
    return ""
