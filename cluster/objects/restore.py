"""A restore's record says what is still to come back from a backup, and which services wait for it."""

import hashlib
from enum import StrEnum

from cluster.objects.base import Record
from cluster.objects.data_claim import DataClaim
from cluster.objects.service import JobStatus

CLUSTER = "the cluster"
"""The restore of a whole cluster has this subject."""
NO_RESTORE = "no restore is under way"
NO_FILES = "no files"
"""A volume with this `source` is made empty, so that a dump can be loaded into it."""
UPGRADED = "upgraded"
"""A volume with this `source` gets its own database's data, in the files of another major version."""


def restore_id(stamp: str) -> str:
    """Return the short ID by which users name the restore whose origin has this stamp."""
    return hashlib.sha256(stamp.encode()).hexdigest()[:6]


def undo_command(stamp: str) -> str:
    """Return the command that undoes the restore with this stamp, and no other, whenever it is typed."""
    return f"shoal restore undo {restore_id(stamp)}"


class StepKind(StrEnum):
    """A restore takes its steps in this order."""

    NODE = "node"
    """A machine gets the labels of the node whose place it takes."""
    IMAGE = "image"
    """A cluster image comes back. No service is held for it, as tasks wait for a lost image anyway."""
    VOLUME = "volume"
    STACK = "stack"
    """A stack gets the backup's services, networks, secrets and configs."""
    EMPTY = "empty"
    """A service's excluded volumes are found to be empty, or not, before it starts."""
    DUMP = "dump"
    """A service loads its dump if they were empty. Otherwise the user is told that it has not."""
    LOGIN = "login"
    """A database's data is made to accept its service's present login."""
    DISCARD = "discard"
    """A copy that an earlier drill has set aside is deleted."""
    PUT_BACK = "put-back"
    """A volume gets the data back that it had before a restore."""
    SPECS = "specs"
    """A stack's services get the specs back that they had before a restore. Without a name, none has to."""


class LoginChange(Record, frozen=True):
    """The restored data of these `slots` was made with other values of the `variables`."""

    folder: str
    """The server's official image keeps its data here, which also says what server it is."""
    variables: tuple[str, ...] = ()
    old_names: tuple[str, ...] = ()
    """The data has this user and database. No password is stored."""
    slots: tuple[int, ...] = ()


class Earlier(StrEnum):
    """What the leader knows of a volume's content before a write."""

    UNKNOWN = ""
    """The write was not reported, and may not have happened. Only the node can tell."""
    FILES = "files"
    NOTHING = "nothing"


class Write(Record, frozen=True):
    """A restore has begun to replace a volume. A replicated one has no `node_id` once `earlier` is known."""

    volume: str
    node_id: str = ""
    earlier: Earlier = Earlier.UNKNOWN


class Origin(Record, frozen=True):
    """The origin is what a restore has found at the time `at` (ns), and what it has changed since.

    Specs are not among it: the stacks' releases after the state's `version` have the earlier ones.
    """

    at: int
    stamp: str
    """All copies that the restore sets aside have this stamp."""
    version: int = 0
    writes: tuple[Write, ...] = ()
    stacks: tuple[str, ...] = ()
    """The restore has begun to write the specs of these stacks."""
    services: tuple[str, ...] = ()
    claims: tuple[DataClaim, ...] = ()
    refused: tuple[str, ...] = ()
    """The nodes lacked the data of the claims with these ids."""
    homes: dict[str, str] = {}
    """This maps "SERVICE.SLOT" to the id of the node with its local volumes."""
    owners: dict[str, str] = {}
    """This maps each replicated volume to the id of the node with its data."""
    host_names: dict[str, str] = {}
    jobs: dict[str, JobStatus] = {}
    stopped: tuple[str, ...] = ()

    @property
    def has_changes(self) -> bool:
        """Return whether there is anything to put back."""
        return bool(self.writes or self.stacks)


class Outcome(StrEnum):
    """This has become of a restore."""

    COMPLETED = "completed"
    ABORTED = "aborted"
    LEFT = "left unfinished"
    """It was aborted with nothing put back."""
    UNDONE = "undone"
    REDONE = "redone"
    """Its undo was undone."""

    def action(self, title: str) -> str:
        """Return the name of what has brought this about, as "the undo of the restore of stack shop"."""
        return f"the {_ACTIONS[self]} of {title}" if self in _ACTIONS else title


_ACTIONS = {
    Outcome.ABORTED: "abort",
    Outcome.LEFT: "first part",
    Outcome.UNDONE: "undo",
    Outcome.REDONE: "redo",
}


class FinishedRestore(Record, frozen=True):
    """A restore, an abort or an undo has ended. The first fields are as in `Restore`.

    If it can't be undone, its `origin` has no changes. It then only says where set-aside copies come from,
    or how the last restore has ended.
    """

    subject: str
    origin: Origin
    title: str = ""
    source: str = ""
    ended_at: int = 0
    is_drill: bool = False
    over_drill: tuple[str, ...] = ()
    """The data that it has replaced in these volumes came from an earlier drill into the same stack."""
    dumps: tuple[str, ...] = ()
    """These services had empty volumes, and were to load their dumps."""
    outcome: Outcome = Outcome.COMPLETED
    """This has become of the restore with that `title`."""
    skipped: tuple[str, ...] = ()
    """It has ended without the parts of these names."""

    @property
    def action(self) -> str:
        """Return the name of what has ended, which an undo would take back."""
        return self.outcome.action(self.title)

    @property
    def id(self) -> str:
        """Return the ID that `shoal restore undo` takes."""
        return restore_id(self.origin.stamp)


class CopyOrder(Record, frozen=True):
    """A step is about the set-aside copy with this `stamp`. Only a local volume's has a `node_id`."""

    stamp: str
    node_id: str = ""
    earlier: Earlier = Earlier.UNKNOWN
    keep: bool = False
    """The data that the copy displaces is set aside even if it is a backup's, and untouched."""


class RestoreStep(Record, frozen=True):
    """A step brings one part of a backup back. `host` names the node that had it.

    Throughout a restore, a node's name is its hostname or else its id (`manager.data.node_names`).
    """

    kind: StepKind
    name: str
    host: str = ""
    backup: str = ""
    """The part is in this backup, which is an earlier one if it failed in the chosen; empty: none has it."""
    target: str = ""
    """A volume gets this name instead of its own."""
    labels: dict[str, str] = {}
    services: tuple[str, ...] = ()
    """These services, by name, wait for the step."""
    done: bool = False
    node_id: str = ""
    """A local volume was written on this node."""
    failed: bool = False
    """A run has stopped at this step, and has said why. If it is also done, it was given up."""
    claims: tuple[DataClaim, ...] = ()
    """These claims named the volume when the backup was made. They will name the node that gets it."""
    destination: str = ""
    """The node with this hostname gets a volume that has left `host` since the backup."""
    host_names: dict[str, str] = {}
    """The services' replicas had these host names when the backup was made (manager.data.host_names)."""
    as_of: int = 0
    """A volume or dump has the work of the jobs that had completed by this time (ns)."""
    source: str = ""
    """The step reads the part with this key: another stack's, or a dump for which a volume is emptied."""
    login: LoginChange | None = None
    stamp: str = ""
    """The data that the step displaces gets this stamp. The leader sets it before the step is taken."""
    copy: CopyOrder | None = None

    @property
    def brings_data(self) -> bool:
        """Return whether the step is for a volume's files or for a dump."""
        return self.kind in (StepKind.VOLUME, StepKind.DUMP) and self.source not in (NO_FILES, UPGRADED)

    @property
    def is_lacking(self) -> bool:
        """Return whether the step waits for data that no backup has."""
        return self.brings_data and not (self.backup or self.done)

    @property
    def is_given_up(self) -> bool:
        """Return whether the restore has gone on without this step."""
        return self.done and self.failed and not self.node_id

    @property
    def needs_services(self) -> bool:
        """Return whether the step starts its service, or works in its running tasks."""
        if self.kind is StepKind.LOGIN:
            return self.name not in self.services
        return self.kind in (StepKind.EMPTY, StepKind.DUMP)


class Restore(Record, frozen=True):
    """A cluster has one restore at a time. `subject` is as "the cluster", "stack shop" or "volume db"."""

    subject: str
    backup: str
    run: str = ""
    """This names the command that works on the restore. A later one takes over by changing it."""
    steps: tuple[RestoreStep, ...] = ()
    hosts: dict[str, str] = {}
    """The user has sent these hostnames' data to other nodes; the key "" stands for all others."""
    homes: dict[str, str] = {}
    """This maps "SERVICE.SLOT" to the hostname of the node with its local volumes at the backup."""
    waits: str = ""
    """The restore has stopped for this reason; empty while a command works on it, or if that died."""
    source: str = ""
    """The subject gets the data of this other stack, and keeps its own definitions."""
    runner: str = ""
    """The manager with this node id takes the steps, and the leader replaces it if it is lost. Without one,
    only a user resumes the restore, because the repository is not the cluster's own."""
    origin: Origin | None = None
    """The leader notes this. Nothing can be put back without it."""
    returns_to: Origin | None = None
    """The record is an undoing, and leads back to this origin of another (`manager.restores.undoing`)."""
    aborts: bool = False
    """That other restore was not finished."""
    upgrade: str = ""
    """The restore upgrades a database for the deployment step with this id, or aborts that."""
    is_drill: bool = False
    """The restore has a `source`, and the user has not allowed a production stack as its subject."""

    @property
    def title(self) -> str:
        """Return what the record does, as "the restore of stack shop from backup 4f2a"."""
        if self.upgrade:
            return f"the {'abort of the ' * self.aborts}upgrade of {self.subject}"
        if self.returns_to is not None:
            what = "upgrade" if self.subject.startswith("service ") else "restore"
            return f"the {'abort' if self.aborts else 'undo'} of the {what} of {self.subject}"
        return f"the restore of {self.subject}" + (f" from backup {self.backup}" if self.backup else "")

    @property
    def resume_command(self) -> str:
        """Return the command that can finish the restore. It goes without the data that no backup has."""
        lacking = {s.name for s in self.steps if s.is_lacking}
        return " ".join(("shoal restore resume", *(f"--without {name}" for name in sorted(lacking))))

    @property
    def awaits_nodes(self) -> bool:
        """Return whether the restore only lacks nodes, and continues by itself once they are back."""
        return bool(self.waits and self.runner) and not any(s.failed and not s.done for s in self.steps)

    @property
    def next_step(self) -> str:
        """Return what a user should do whose command has to wait for this record."""
        if self.awaits_nodes:
            return "start the node that it waits for, and it continues by itself. See `shoal restore status`"
        if self.upgrade or not self.waits:
            return "wait for it to end. `shoal restore status` shows its progress"
        return f"run `{self.resume_command}` or `shoal restore abort`"

    @property
    def dumps(self) -> tuple[str, ...]:
        """Return the services whose volumes were found empty, so that their dumps are loaded."""
        return tuple(s.name for s in self.steps if s.kind is StepKind.EMPTY and s.done and not s.failed)

    @property
    def held(self) -> frozenset[str]:
        """Return the names of the services whose tasks get no node."""
        return frozenset(name for step in self.steps if not step.done for name in step.services)
