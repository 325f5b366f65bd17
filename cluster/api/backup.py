"""These are the bodies of the routes under /shoal/backup."""

from typing import Literal

import msgspec

from cluster.objects.ancestry import Rival
from cluster.objects.backup import BackupStore, VolumeBackup


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class StoreRequest(_Body, frozen=True):
    """A request names a restic repository, with its passphrase and credentials."""

    repository: str = ""
    passphrase: str = ""
    environment: dict[str, str] = {}
    ssh_key: str = msgspec.field(default="", name="SSHKey")
    known_hosts: str = ""

    def store(self) -> BackupStore:
        """Return the store, not yet checked."""
        return BackupStore(**msgspec.structs.asdict(self))


class SetupRequest(_Body, frozen=True):
    """What a request leaves out stays as it is. `shared` says that all managers have the store's folder.

    Timeouts are in ns, and the size is in bytes. With `expiry` false, no backup is ever deleted; that is set
    unasked for a store in which only locks may be deleted.
    """

    store: StoreRequest | None = None
    shared: bool = False
    schedule: str | None = None
    check_schedule: str | None = None
    timezone: str | None = None
    keep_last: int | None = None
    keep_daily: int | None = None
    keep_weekly: int | None = None
    keep_monthly: int | None = None
    part_timeout: int | None = None
    dump_timeout: int | None = None
    dump_size: int | None = None
    expiry: bool | None = None


class ListRequest(_Body, frozen=True):
    """Without a `store`, the cluster's own is listed."""

    store: StoreRequest | None = None


class DumpRequest(_Body, frozen=True):
    """A request asks for a service's dump in a backup. Without a `store`, the cluster's own is read."""

    backup: str
    service: str
    store: StoreRequest | None = None


class PinRequest(_Body, frozen=True):
    """A request pins the `backup` with this id in the cluster's repository, or unpins it."""

    backup: str
    pinned: bool = True


class PassphraseRequest(_Body, frozen=True):
    """A request names the repository's new passphrase."""

    passphrase: str


class PassphraseResult(_Body, frozen=True):
    """`changed` is false if the managers had this passphrase. `old_remains` if the store refuses deletion.

    The repository has `other_keys` beside the new one, and backups of the clusters in `other_clusters`.
    """

    changed: bool
    old_remains: bool
    other_keys: int
    other_clusters: tuple[str, ...]


class PassphraseSwitch(_Body, frozen=True):
    """The managers take the `new` passphrase only if they still have this repository and the `old` one."""

    repository_id: str
    old: str
    new: str


class RunRequest(_Body, frozen=True):
    """A request asks for a backup, or for a check."""

    kind: Literal["backup", "check"] = "backup"


class Claim(_Body, frozen=True):
    """A manager's shoald that runs nothing asks for the run that is due."""

    node_id: str = msgspec.field(name="NodeID")


class Comparison(_Body, frozen=True):
    """A manager has compared the repository with the record of this `generation`, and found this `rival`.

    The cluster's data is `stale` if the rival takes precedence. The manager is about to store the backup
    `run`, or has `restored` a subject, as "stack shop", from the `backup` that other managers made.
    """

    generation: int
    rival: Rival | None = None
    stale: bool = False
    run: str = ""
    restored: str = ""
    backup: str = ""


class RunResult(_Body, frozen=True, omit_defaults=True):
    """A run has ended so. `volumes` are those that it stored; `failed` has the keys of failed parts.

    `damaged` says that a check's `error` is about the repository's data, not about reaching it; of a backup,
    that its first warning is. `quotes` are as in `BackupRun`. A restore point lacks what is `unsaved`,
    as a server had it only in memory.
    """

    error: str = ""
    warnings: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()
    complete: bool = False
    volumes: tuple[VolumeBackup, ...] = ()
    failed: tuple[str, ...] = ()
    damaged: bool = False
    quotes: tuple[str, ...] = ()
    error_type: str = ""
    unsaved: tuple[str, ...] = ()
