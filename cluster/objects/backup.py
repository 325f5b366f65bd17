"""These are the settings of a cluster's scheduled backups, and the results of the latest ones."""

from itertools import zip_longest

from cluster.objects.base import Record
from cluster.seams import SECOND
from cluster.values.task_output import with_quote

BACKUP, CHECK = "backup", "check"
NOT_SET_UP = "backups are not set up: run `shoal backup setup REPOSITORY`"
ID_LENGTH = 12
MAX_LINES = 20
"""A run keeps this many warnings, and as many of the parts that it left out."""
CANCELLED = "it was cancelled"
GAVE_WAY = "it gave way to a restore, and is made again after that"
MAY_BE_DAMAGED = "the repository is damaged, so this backup may be too, and none expires: see `shoal top`"


def was_stopped(error: str) -> bool:
    """Return whether a run with this error was told to stop, and so has not failed."""
    return error in (CANCELLED, GAVE_WAY)


def ended_by(error: str) -> str:
    """Say how a run with this error has ended."""
    return f"{'was stopped' if was_stopped(error) else 'failed'}: {error}"


class BackupStore(Record, frozen=True):
    """A store is a restic repository with all that opens it.

    `repository` is `s3:…`, `rest:…`, `sftp:…` or a folder. `environment` has the credentials; `ssh_key` and
    `known_hosts` are the contents of the files that SFTP needs.
    """

    repository: str = ""
    passphrase: str = ""
    environment: dict[str, str] = {}
    ssh_key: str = ""
    known_hosts: str = ""

    def __repr__(self) -> str:
        return f"BackupStore({self.repository!r})"

    @property
    def is_folder(self) -> bool:
        """Return whether the repository is a folder of a manager."""
        return self.repository.startswith("/")


class Retention(Record, frozen=True):
    """The `last` backups are kept, and the newest of each of so many days, weeks and months that have one."""

    last: int = 3
    daily: int = 7
    weekly: int = 4
    monthly: int = 6


class PartLimits(Record, frozen=True):
    """A part fails after `timeout` ns. A stack's dumps share `dump_timeout`; `dump_size` is in bytes."""

    timeout: int = 12 * 3600 * SECOND
    dump_timeout: int = 4 * 3600 * SECOND
    dump_size: int = 500 << 30


class BackupSettings(Record, frozen=True):
    """These settings say where backups go, and when. The schedules are cron expressions.

    `node_id` is the one manager that has the folder; without it the leader runs restic. `repository_id` is
    restic's, and shows when another repository has taken the place of the one that was set up.
    """

    store: BackupStore = BackupStore()
    repository_id: str = ""
    node_id: str = ""
    schedule: str = "0 3 * * *"
    check_schedule: str = "0 5 * * 0"
    timezone: str = "UTC"
    keep: Retention = Retention()
    limits: PartLimits = PartLimits()
    keeps_all: bool = False
    """Nothing is deleted from the repository, whatever `keep` says."""


class BackupProgress(Record, frozen=True):
    """A backup works on `part` since `since`, and has stored `size` bytes of it.

    That is part `number` of `total`; both are 0 for other work.
    """

    part: str = ""
    since: int = 0
    size: int = 0
    number: int = 0
    total: int = 0


class BackupRun(Record, frozen=True):
    """A run is a backup or a check that is asked for, under way, or over. Times are Unix time in ns.

    `error` says why it failed as a whole. `warnings` say what failed in a backup that was stored, and
    `left_out` what it does not try to store. `failures` counts the runs in a row with errors or warnings.
    `damaged`: the first warning says that the repository was. `quotes` has what dumps printed, each at the
    index of its warning. A `cancelled` run goes on until it has removed what it stored.
    `causes` has the keys of the parts that failed, or the type of the `error`.
    With a `stack`, it is a release's restore point: it has only that stack's data, and `needs` these volumes.
    """

    id: str = ""
    kind: str = BACKUP
    node_id: str = ""
    started_at: int = 0
    ended_at: int = 0
    error: str = ""
    warnings: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()
    failures: int = 0
    damaged: bool = False
    quotes: tuple[str, ...] = ()
    progress: BackupProgress | None = None
    cancelled: bool = False
    causes: tuple[str, ...] = ()
    stack: str = ""
    needs: tuple[str, ...] = ()

    @property
    def quoting_warnings(self) -> list[str]:
        """Return the warnings with what dumps printed, which may hold secrets."""
        return [with_quote(*pair) for pair in zip_longest(self.warnings, self.quotes, fillvalue="")]


class VolumeBackup(Record, frozen=True):
    """A volume's newest backup is of this time. A local one has its `node`'s hostname, or else its id.

    That backup is not of one moment for the reason in `inconsistent`, or later ones may not be for that in
    `near_limit`.
    """

    name: str = ""
    node: str = ""
    time: int = 0
    inconsistent: str = ""
    near_limit: str = ""

    @property
    def what(self) -> str:
        """Return the volume's name for users."""
        return f"volume {self.name}" + (f" on {self.node}" if self.node else "")

    @property
    def key(self) -> str:
        """Return the key of the volume's part in a manifest."""
        return f"local {self.name} {self.node}" if self.node else f"replicated {self.name}"


class Backups(Record, frozen=True):
    """A cluster has this record from `shoal backup setup` on.

    `since` is the time of the last setup; `stored_at` and `complete_at` are those of the newest backup, and
    of the newest without a failed part. A restored cluster is `paused`: it may be a trial beside the
    original, and must not expire that one's backups. `broken_off_at` is when a run was last given up.
    `damage` is what a check has found wrong with the repository's data; it stays until a check passes.
    `restore_points` has the last runs for releases, oldest first. They count for nothing else here.
    """

    settings: BackupSettings = BackupSettings()
    since: int = 0
    paused: bool = False
    asked: tuple[BackupRun, ...] = ()
    running: BackupRun | None = None
    last_backup: BackupRun | None = None
    last_check: BackupRun | None = None
    stored_at: int = 0
    complete_at: int = 0
    broken_off_at: int = 0
    damage: str = ""
    volumes: tuple[VolumeBackup, ...] = ()
    restore_points: tuple[BackupRun, ...] = ()
    dates: tuple[int, ...] = ()
    """These are the last backups' dates, never corrected. They show whether `stored_at` is doubtful."""

    def last(self, kind: str) -> BackupRun | None:
        """Return the latest run of a kind that is over."""
        return self.last_backup if kind == BACKUP else self.last_check
