"""Rotates logs by Docker's options `max-size` and `max-file`, without losing a line.

conmon itself can only cut a log off. Instead the file is renamed, to which conmon goes on writing, and conmon
is told to open a new one (`2 0 0` on its control FIFO), as the kubelet does it. Sizes are checked once a
second, so a burst makes a file too large: its oldest lines are dropped when conmon has left it.
"""

import asyncio
import errno
import gzip
import logging
import os
import shutil
from collections.abc import Callable, Iterable
from functools import lru_cache
from pathlib import Path

import msgspec

from cluster import log_drivers
from cluster.errors import InvalidArgument
from cluster.files import closing_fd
from cluster.log_drivers.options import check_log_options, file_options, log_size
from cluster.seams import SECOND, Clock
from cluster.values.booleans import truth
from worker.logs.files import COMPRESSED, cut, file_number, log_files, plain_size, rotating_files
from worker.model.container import LogConfig

log = logging.getLogger("shoal.logs")

INTERVAL = SECOND
DEFAULT_SIZE = 10_000_000
_DEFAULT_LIMIT = {"max-size": f"{DEFAULT_SIZE // 1_000_000}m", "max-file": "3"}


class RotationPolicy(msgspec.Struct, frozen=True):
    """A log rotates at `max_size` bytes into `max_files` files in all; `compress` applies to old ones."""

    max_size: int
    max_files: int
    compress: bool = False

    @property
    def file_size(self) -> int:
        """Return the size of a full file. A log of one file is kept as two halves, so it is never empty."""
        return self.max_size if self.max_files > 1 else (self.max_size + 1) // 2


def rotation_policy(config: LogConfig) -> RotationPolicy | None:
    """Return a log's rotation policy, or None for no rotation. Refuses unknown drivers and options.

    Logs that go elsewhere are kept here, too, as those of the driver `local`: to be read by `docker logs`.
    """
    return _policy(config.driver, tuple(bounded(config).options.items()))


@lru_cache(16)
def _policy(name: str, given: tuple[tuple[str, str], ...]) -> RotationPolicy | None:
    """Most containers of a node have the same options."""
    check_log_options(name, dict(given))
    driver = log_drivers.named(name)
    usual, options = driver.files, file_options(driver, dict(given))
    if usual is None:
        return None
    size, files = options.get("max-size", ""), options.get("max-file", "")
    if size == "-1" or not (size or usual.size):
        return None
    count = int(files or usual.count)
    max_size = log_size(size) if size else usual.size
    asked = options.get("compress", "")
    compress = truth(asked) if asked else usual.compressed
    return RotationPolicy(max_size, count, count > 1 and compress)


def unbounded(config: LogConfig) -> bool:
    """Return whether a log has options that say nothing of its limit."""
    return config.driver == "json-file" and not config.options.keys() & {"max-size", "max-file"}


def with_default_driver(config: LogConfig, default: LogConfig) -> LogConfig:
    """Return a task's settings. Without a driver, its options go over those of the node's `default`.

    Options that the node's driver refuses are left out together. A service can't know each node's driver,
    and its tasks must still start.
    """
    if config.driver:
        return config
    merged = LogConfig(default.driver, default.options | config.options)
    try:
        rotation_policy(merged)
    except InvalidArgument:
        return default
    return merged


def bounded(config: LogConfig) -> LogConfig:
    """Return the settings with the default limit, unless they have their own."""
    return LogConfig(config.driver, config.options | _DEFAULT_LIMIT) if unbounded(config) else config


def reopen(control: Path) -> bool:
    """Tell conmon to open its log anew; False when conmon has ended."""
    try:
        descriptor = os.open(control, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    except OSError as error:
        if error.errno == errno.ENXIO:
            return False
        raise
    with closing_fd(descriptor):
        os.write(descriptor, b"2 0 0\n")
    return True


def rotate(path: Path, control: Path, max_files: int) -> None:
    """Start a new log file. The last one is always kept, since it has the newest lines."""
    shift(path, max(2, max_files))
    reopen(control)


def trim(path: Path, policy: RotationPolicy) -> None:
    """Drop the oldest lines of the rotated files, where bursts have made them too large. Blocks."""
    room = policy.max_size * max(1, policy.max_files - 1)
    older = [file for file in rotating_files(path) if file != path]
    sizes = [plain_size(file) for file in older]
    while sum(sizes[1:]) >= room:
        older.pop(0).unlink()
        sizes.pop(0)
    # Every file is a little too large, which is not worth a copy.
    if sum(sizes) > room + room // 4 and not older[0].name.endswith(COMPRESSED):
        cut(older[0], room - sum(sizes[1:]))


def shift(path: Path, max_files: int) -> None:
    """Give each file of a log the next number, and remove the oldest. A log of one file stays as it is."""
    last = file_number(path, next(iter(log_files(path)), path))
    for number in range(min(max_files - 1, last + 1), 0, -1):
        for suffix in ("", COMPRESSED):
            older = path.with_name(f"{path.name}.{number}{suffix}")
            newer = path.with_name(f"{path.name}.{number - 1}{suffix}") if number > 1 else path
            older.unlink(missing_ok=True)
            if newer.exists() and not (suffix and newer == path):
                newer.rename(older)


def compress(path: Path) -> None:
    """Compress the log's older files that are not yet. Blocks. What is interrupted is done again."""
    for file in log_files(path):
        if file == path or file.name.endswith(COMPRESSED):
            continue
        compressed = file.with_name(f"{file.name}{COMPRESSED}")
        temporary = compressed.with_name(f"{compressed.name}.new")
        with file.open("rb") as plain, gzip.open(temporary, "wb", compresslevel=6) as target:
            shutil.copyfileobj(plain, target, 1 << 18)
        temporary.chmod(file.stat().st_mode & 0o777)
        temporary.rename(compressed)
        file.unlink()


class LogRotator:
    """The rotator checks the sizes of all limited logs once a second. `running` returns each one's log file,
    conmon's control FIFO and policy."""

    def __init__(
        self, clock: Clock, running: Callable[[], Iterable[tuple[Path, Path, RotationPolicy]]]
    ) -> None:
        self._clock, self._running = clock, running
        self._told: set[Path] = set()  # logs that conmon was told to reopen and has not yet

    async def run(self) -> None:
        """Rotate and compress logs until cancelled."""
        while True:
            await self._clock.sleep(INTERVAL)
            await self.tidy()
            self.tick()

    async def tidy(self) -> None:
        """Trim and compress what was rotated away. conmon has left it once the new file is there."""
        for path, _, policy in list(self._running()):
            try:
                if path in self._told and path.exists():
                    await asyncio.to_thread(trim, path, policy)
                if policy.compress and path.exists():
                    await asyncio.to_thread(compress, path)
            except OSError as error:
                log.error("can't trim or compress a log", extra={"path": str(path), "error": str(error)})

    def tick(self) -> None:
        """Check every log once, and rotate those that are too large."""
        for path, control, policy in self._running():
            try:
                self._look(path, control, policy)
            except OSError as error:  # the others' logs must not grow without bound for it
                log.error("can't rotate a log", extra={"path": str(path), "error": str(error)})

    def _look(self, path: Path, control: Path, policy: RotationPolicy) -> None:
        try:
            size = path.stat().st_size
        except FileNotFoundError:
            # The daemon died between renaming and telling conmon, or conmon has not come to it. Told
            # twice, it would drop what it wrote in between.
            if path not in self._told:
                self._told.add(path)
                reopen(control)
            return
        self._told.discard(path)
        if size >= policy.file_size:
            log.debug("rotating a log", extra={"path": str(path), "bytes": size})
            self._told.add(path)
            rotate(path, control, policy.max_files)
