"""Gives orders to the watchdog process, which enforces deadlines even when shoald can't."""

import fcntl
import hashlib
import logging
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Literal, Protocol

from cluster.errors import Unavailable
from worker.replicated_volumes import watchdog_process
from worker.runtime.resources.cgroups import thaw

log = logging.getLogger("shoal.volumes")

Action = Literal["kill", "thaw"]


class Watchdog(Protocol):
    """A watchdog kills or thaws cgroups at a deadline. Its orders last until the machine restarts."""

    def arm(self, action: Action, name: str, until: int, groups: Iterable[Path], note: bytes = b"") -> None:
        """Give an order, in place of the one of this action and name. `until`: monotonic, in ns."""

    def disarm(self, action: Action, name: str) -> None:
        """Take an order back."""

    def resume(self) -> list[bytes]:
        """Take up the orders of an earlier shoald: end its freezes, and return the notes of the others."""


class ProcessWatchdog:
    """This watchdog is a separate process. `folder` holds its orders, on a tmpfs."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def arm(self, action: Action, name: str, until: int, groups: Iterable[Path], note: bytes = b"") -> None:
        """Give an order, and see that a watchdog runs. Raises Unavailable, OSError."""
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        deadline = time.clock_gettime_ns(time.CLOCK_BOOTTIME) + until - time.monotonic_ns()
        order = self._order(action, name)
        lines = "".join(f"{line}\n" for line in (f"{action} {deadline}", *groups))
        for path, content in ((order, lines.encode()), (order.with_suffix(".note"), note)):
            (new := path.with_suffix(".new")).write_bytes(content)
            new.rename(path)
        self._start()

    def disarm(self, action: Action, name: str) -> None:
        """Take an order back."""
        order = self._order(action, name)
        order.unlink(missing_ok=True)
        order.with_suffix(".note").unlink(missing_ok=True)

    def resume(self) -> list[bytes]:
        """End the freezes of an earlier shoald, and return the notes of its other orders."""
        for order in self._folder.glob("thaw-*.order"):
            for group in order.read_text().splitlines()[1:]:
                thaw(Path(group))
            order.unlink()
            order.with_suffix(".note").unlink(missing_ok=True)
        if any(self._folder.glob("kill-*.order")):
            self._replace()
        return [note.read_bytes() for note in sorted(self._folder.glob("kill-*.note"))]

    def _order(self, action: Action, name: str) -> Path:
        return self._folder / f"{action}-{hashlib.sha256(name.encode()).hexdigest()[:32]}.order"

    def _replace(self) -> None:
        """Start this version's watchdog; only then end the one that runs, which goes with its lock."""
        lock, former = self._folder / "lock", self._folder / "lock.former"
        try:
            lock.touch()
            lock.rename(former)
            self._start()
            former.unlink()
        except (Unavailable, OSError) as error:
            log.warning("the watchdog of an earlier shoald goes on: %s", error)
            with suppress(OSError):
                former.rename(lock)

    def _start(self) -> None:
        with (self._folder / "lock").open("a") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return
            fcntl.flock(lock, fcntl.LOCK_UN)  # a child that is being started may have the descriptor, too
        command = (sys.executable, "-I", "-S", watchdog_process.__file__, str(self._folder))
        null = subprocess.DEVNULL
        if subprocess.run(
            command, stdin=null, stdout=null, stderr=null, cwd="/", env={}, check=False
        ).returncode:
            raise Unavailable("the watchdog of replicated volumes can't be started")
