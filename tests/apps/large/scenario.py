"""A photo library is backed up on two nights, under steady requests, and restored on a new host.

At scale 1 it has a million uploaded files, 10 GB in PostgreSQL and 2 GB in SQLite, on a disk that is 80%
full. The variable `BACKUP_SCALE` overrides the scale of the test and of the benchmark.
"""

import json
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.apps.large.gauges import Capture, Cost, gauged
from tests.apps.large.host import DATABASE, HOST, SQLITE, UPLOADS, Host, new_host, wal_bytes
from tests.apps.large.visitors import Request, Visitors
from tests.support.restic_keys import lower_key_cost

FULL_SHARE = 0.8
FEW_FILES = 100
"""The small library, with which the large one is compared, has so many files."""
SMALL, FIRST, DAY, SECOND = "backup of the small library", "first night", "no backup", "second night"
RESTIC_FIRST, RESTIC_SECOND = "restic alone, first night", "restic alone, second night"
FILL, RESTORE, CHECKS = "making the data", "restore", "checks"
_UPDATES, _POSTGRES_ROWS_PER_FILE = 3, 5
"""`library.py` has the same figures. It can't be imported here, as it needs its image's libraries."""
_PASSPHRASE = "a long passphrase"
_FILES_VANISHED = 3
"""restic ends with this status if it has listed an upload's temporary file."""


def scale_or(default: float) -> float:
    """Return the scale that the environment asks for."""
    return float(os.environ.get("BACKUP_SCALE", default))


@dataclass
class Step:
    """Its times are those of `time.monotonic`."""

    begun: float
    ended: float = 0.0
    requests: list[Request] = field(default_factory=list)
    cost: Cost | None = None
    """Only Shoal's backups have this."""

    @property
    def seconds(self) -> float:
        return self.ended - self.begun

    @property
    def captures(self) -> list[Capture]:
        return self.cost.captures if self.cost else []

    @property
    def longest_request(self) -> float:
        return max(each.ended - each.sent for each in self.requests)


class Scenario:
    """`play` fills `steps`, `sizes`, `faults` and `warnings`. The repositories are made in `folder`."""

    def __init__(self, scale: float, folder: Path, *, beside_restic: bool = False) -> None:
        self.scale, self._folder, self._beside_restic = scale, folder, beside_restic
        self.files = round(1_000_000 * scale)
        self.imported = self.files // 100
        """So many files are added between the nights, beside those of the requests."""
        self.steps: dict[str, Step] = {}
        self.sizes: dict[str, int] = {}
        """This has the bytes of each volume and of the disk's free room before the first night, and those of
        the repository after each night."""
        self.faults: list[str] = []
        self.warnings: list[str] = []
        self._passphrase = folder / "passphrase"
        self._ledger: list[Request] = []

    def play(self) -> None:
        """Raises AssertionError if a command fails."""
        self._passphrase.write_text(_PASSPHRASE)
        folders = min(self.files, 1 << 16) + 256
        # A file and its rows take 17 kB. The rest is for the empty PostgreSQL, and for what the requests
        # write, which is no less at a smaller scale.
        data = self.files * 17_200 + folders * 4096 + wal_bytes(self.scale) + 250_000_000
        disk = (round(data / FULL_SHARE), 2 * (self.files + folders) + 10_000)
        with new_host(*disk) as host:
            host.deploy(self.scale)
            self._back_up_small_library(host)
            self._back_up_two_nights(host)
        shutil.rmtree(self._folder / "alone", ignore_errors=True)  # makes room for the restore
        with new_host(*disk) as host:
            with self._step(RESTORE):
                address = f"--advertise-addr={host.cluster.address(HOST)}"
                host.shoal("restore", "cluster", *self._store("large"), address, "--detach")
                host.await_postgres()
            with self._step(CHECKS):
                self.faults += self._faults_of_data(host)
            with Visitors(host.cluster, first=len(self._ledger) + 1).visiting():
                pass  # the restored application has acknowledged a write

    def _back_up_small_library(self, host: Host) -> None:
        host.library("fill", FEW_FILES)
        self._set_up_backups(host, "small")
        visitors = Visitors(host.cluster, first=10**9)
        with visitors.visiting():
            self._back_up(host, SMALL)
        self._note_requests(visitors, SMALL)

    def _back_up_two_nights(self, host: Host) -> None:
        """Each run but the first follows one that has read the same folders, so their caches are alike."""
        with self._step(FILL):
            host.library("fill", self.files)
            host.fill_disk(FULL_SHARE)
        self.sizes["free"] = shutil.disk_usage(host.disk).free
        for volume in (UPLOADS, SQLITE, DATABASE):
            self.sizes[volume] = _size(host, host.folder(volume))
        self._set_up_backups(host, "large")
        visitors, earlier = Visitors(host.cluster), set(self.steps)
        with visitors.visiting():
            self._back_up(host, FIRST)
            self._run_restic(host, RESTIC_FIRST)
            host.library("import", self.files, self.files + self.imported)
            with self._step(DAY):
                visitors.await_writes(max(20, round(600 * self.scale**0.5)))
            self._back_up(host, SECOND)
            self._run_restic(host, RESTIC_SECOND)
        self._note_requests(visitors, *(name for name in self.steps if name not in earlier))
        self._ledger = visitors.ledger

    def _set_up_backups(self, host: Host, repository: str) -> None:
        host.shoal("backup", "setup", *self._store(repository))
        if not self._beside_restic:  # then no time is compared
            lower_key_cost(self._folder / repository, _PASSPHRASE)

    def _back_up(self, host: Host, name: str) -> None:
        with gauged(host.shoald(), host.disk, host.log) as cost, self._step(name) as step:
            host.shoal("backup", "now")
        step.cost = cost
        self.warnings += (f"{name}: {line}" for line in cost.unaided)
        newest = json.loads(host.shoal("backup", "ls", "--format=json"))[0]
        for part in newest["Parts"]:
            if part["Inconsistent"]:
                self.faults.append(
                    f"{name}: {part['Name']} is marked as inconsistent: {part['Inconsistent']}"
                )
            if part["NearLimit"]:
                self.warnings.append(f"{name}: {part['Name']} is near a limit: {part['NearLimit']}")
        if name != SMALL:
            self.sizes[name] = _size(host, str(self._folder / "large"))

    def _run_restic(self, host: Host, name: str) -> None:
        """Back up the volumes' folders as they are. restic finds the parent snapshot by itself."""
        if not self._beside_restic:
            return
        own = self._folder / "alone"
        restic = ("restic", "--quiet", f"--repo={own}/repository", f"--cache-dir={own}/cache")
        restic += (f"--password-file={self._passphrase}",)
        if not own.exists():
            host.run(*restic, "init")
        with self._step(name):
            folders = map(host.folder, (DATABASE, SQLITE, UPLOADS))
            host.run(*restic, "backup", *folders, statuses=(0, _FILES_VANISHED))
        self.sizes[name] = _size(host, f"{own}/repository")

    def _note_requests(self, visitors: Visitors, *names: str) -> None:
        for name in names:
            step = self.steps[name]
            step.requests = visitors.during(step.begun, step.ended)
            if failed := [each.error for each in step.requests if each.error]:
                self.faults.append(f"{name}: {len(failed)} requests failed, the first with {failed[0]}")

    def _faults_of_data(self, host: Host) -> Iterator[str]:
        check = ("pg_amcheck", "--username=postgres", "--install-missing", "--heapallindexed", "library")
        if (done := host.attempt_in("db", *check)).returncode:
            yield f"pg_amcheck: {(done.stdout + done.stderr)[:1000]}"
        found = json.loads(host.library("survey", self.files + self.imported))
        if found["integrity_check"] != ["ok"]:
            yield f"SQLite's integrity_check: {found['integrity_check'][:5]}"
        if damaged := found["damaged_files"]:
            yield f"{len(damaged)} files have wrong contents, such as {damaged[0]}"
        if found["lost_files"]:
            yield f"{found['lost_files']} old files are missing"
        begun = self.steps[SECOND].begun
        acknowledged = {each.number for each in self._ledger if not each.error and each.ended < begun}
        for name, old in (("PostgreSQL", self.files * _POSTGRES_ROWS_PER_FILE), ("SQLite", self.files)):
            table = found["tables"][name]
            if lost := acknowledged - set(table["numbers"]):
                yield f"{name} lacks {len(lost)} of {len(acknowledged)} acknowledged rows"
            if table["old"] != old:
                yield f"{name} has {table['old']} of {old} old rows"
            if dangling := table["dangling"]:
                yield f"{len(dangling)} rows of {name} name a missing file, such as row {dangling[0]}"
            # A page from another moment passes the databases' own checks, but changes this sum.
            if table["views"] != (updates := _UPDATES * len(table["numbers"])):
                yield f"{name} has {table['views']} updates of old rows, but its new rows made {updates}"

    def _store(self, name: str) -> tuple[str, ...]:
        return str(self._folder / name), "--passphrase-file", str(self._passphrase)

    @contextmanager
    def _step(self, name: str) -> Iterator[Step]:
        step = self.steps[name] = Step(time.monotonic())
        yield step
        step.ended = time.monotonic()
        print(f"{name}: {step.seconds:.1f} s", flush=True)


def _size(host: Host, folder: str) -> int:
    return int(host.run("du", "--summarize", "--block-size=1", folder).split()[0])
