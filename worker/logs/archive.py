"""The archive keeps the logs of a node's removed tasks, within an age and a size."""

import asyncio
import logging
import shutil
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.seams import SECOND, Clock
from cluster.spec import ContainerSpec
from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.system.wall_clock import GRACE, AgeGuard, PastTimes, StepDetector
from worker.logs.files import lines_backwards, log_files

log = logging.getLogger("shoal.logs")

HOUR = 3600 * SECOND
MAX_AGE = 7 * 24 * HOUR
MAX_SIZE, MAX_TASK_SIZE, MAX_TASKS = 1 << 30, 10_000_000, 2000


class KeptLog(msgspec.Struct, frozen=True):
    """A kept log is a removed task's. `first`: no failure of its service ended in the hour before."""

    task_id: str
    task_name: str
    service: str
    stack: str
    ended: int
    failed: bool
    first: bool = False
    size: int = 0
    payloads: ContainerSpec | None = None
    """This has only the task's references to secrets and configs, which decide who may read the log."""


def surplus(logs: Sequence[KeptLog], room: int, now: int) -> Iterator[KeptLog]:
    """Yield the logs that must go: expired ones, then the oldest of the service that takes the most of
    what is short, bytes or logs. The first crash of each service's latest crash loop goes last."""
    yield from (each for each in logs if now - each.ended > MAX_AGE)
    left = sorted((each for each in logs if now - each.ended <= MAX_AGE), key=lambda each: each.ended)
    firsts = {each.service: each for each in left if each.first}
    sizes: Counter[str] = Counter()
    for each in left:
        sizes[each.service] += each.size
    counts = Counter(each.service for each in left)
    while sizes.total() > room or len(left) > MAX_TASKS:
        shares = sizes if sizes.total() > room else counts
        gone = min(left, key=lambda each: (firsts.get(each.service) is each, -shares[each.service]))
        left.remove(gone)
        sizes[gone.service] -= gone.size
        counts[gone.service] -= 1
        yield gone


class LogArchive:
    """The archive has a log and a record for each task. Its methods block, except `run`."""

    def __init__(self, root: Path, clock: Clock) -> None:
        self._root, self._clock = root, clock
        self._guard = AgeGuard(clock, "the logs of removed tasks", first_pass=GRACE)
        self._past, self._detector = PastTimes(), StepDetector(clock)
        self._lock = threading.RLock()
        self._logs: dict[str, KeptLog] | None = None

    def path(self, task_id: str) -> Path:
        """Return the file of a task's log, which may not exist."""
        return self._root / f"{task_id}.log"

    def logs(self) -> list[KeptLog]:
        """Return the kept logs."""
        with self._lock:
            return list(self._index().values())

    def keep(self, kept: KeptLog, source: Path) -> None:
        """Copy the end of a container's log. A failure is only logged, as the container must go anyway."""
        with self._lock:
            try:
                if kept.task_id not in self._index() and (data := _end_of(source)):
                    self._add(kept, data)
            except (OSError, EOFError) as error:
                log.warning("a removed task's log is lost", extra={"task": kept.task_id, "error": str(error)})
                with suppress(OSError):
                    self._remove(kept.task_id)

    def _add(self, kept: KeptLog, data: bytes) -> None:
        in_loop = any(
            each.failed and each.service == kept.service and 0 <= kept.ended - each.ended <= HOUR
            for each in self.logs()
        )
        kept = replace(kept, first=kept.failed and not in_loop, size=max(len(data), 4096) + 4096)
        self._root.mkdir(mode=0o700, exist_ok=True)
        path = self.path(kept.task_id)
        write_durably(path, data, wait=False)
        write_durably(path.with_suffix(".json"), msgspec.json.encode(kept), wait=False)
        self._index()[kept.task_id] = kept
        self.trim()

    def trim(self) -> None:
        """Remove what is too old or too much."""
        with self._lock:
            room = min(MAX_SIZE, shutil.disk_usage(self._root.parent).total // 20)
            self._guard.watch_clock()
            if self._detector.step():
                self._past = PastTimes()
            now = self._clock.now()
            logs = [
                replace(each, ended=self._past.past(each.task_id, each.ended, now)) for each in self.logs()
            ]
            first_due = min((each.ended for each in logs), default=now) + MAX_AGE
            is_held = now > first_due and self._guard.delay(first_due)
            for each in surplus(logs, room, first_due if is_held else now):
                self._remove(each.task_id)

    def forget(self, stack: str) -> None:
        """Remove the logs of a stack."""
        with self._lock:
            for each in self.logs():
                if each.stack == stack:
                    self._remove(each.task_id)

    def clear(self) -> None:
        """Remove all logs."""
        with self._lock:
            shutil.rmtree(self._root, ignore_errors=True)
            self._logs = None

    async def run(self) -> None:
        """Trim the archive every hour, until cancelled."""
        while True:
            await self._clock.sleep(HOUR)
            try:
                await asyncio.to_thread(self.trim)
            except OSError as error:
                log.warning("can't remove old logs of tasks", extra={"error": str(error)})

    def _index(self) -> dict[str, KeptLog]:
        if self._logs is None:
            self._logs = {}
            for file in self._root.glob("*.log"):
                record = file.with_suffix(".json")
                if kept := read_or_report(record, json_of(KeptLog), "the ended task's log is dropped"):
                    self._logs[file.stem] = kept
                else:  # a crash interrupted its copy
                    self._remove(file.stem)
        return self._logs

    def _remove(self, task_id: str) -> None:
        self._index().pop(task_id, None)
        self._past.forget(task_id)
        self.path(task_id).with_suffix(".json").unlink(missing_ok=True)
        self.path(task_id).unlink(missing_ok=True)


def _end_of(source: Path) -> bytes:
    backwards = bytearray()  # backwards, byte for byte
    for file in reversed(log_files(source)):
        for line in lines_backwards(file):
            if len(backwards) + len(line) >= MAX_TASK_SIZE:
                return bytes(backwards[::-1])
            backwards += b"\n" + line[::-1]
    return bytes(backwards[::-1])
