"""A client posts a stack as it is wanted, and follows the deployment by these messages."""

from enum import StrEnum
from typing import Annotated, Any, Final, Literal

import msgspec

from cluster.api.readiness import HoldReport
from cluster.api.stacks.checkout import Checkout
from cluster.api.stacks.inputs import InputReport, InputVerdict
from cluster.errors import Conflict
from cluster.spec import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec, VolumeSpec

SAFE: Final = "safe"
PLAIN: Final = "plain"
MAX_OBJECTS = 10_000
MAX_BYTES = 4 << 20
"""The managers take no larger request."""
MAX_NOTES = 500
"""A release remembers so many notes. Plans repeat the others."""
MAX_TIMEOUT_SECONDS = 366 * 86400
_Short = Annotated[str, msgspec.Meta(max_length=200)]
_Digest = Annotated[str, msgspec.Meta(max_length=16)]
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=MAX_TIMEOUT_SECONDS)]


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The messages have the Engine API's style of names."""


class Pinning(StrEnum):
    """A client says what its user has asked about an image's digest. The managers decide for the stack."""

    AS_GIVEN = ""
    NEVER = "never"
    KEEP = "keep"
    RESOLVED = "resolved"
    NEWEST = "newest"


class WantedService(_Message, frozen=True, forbid_unknown_fields=True):
    """A wanted service names its networks, secrets and configs, and needs no ids.

    `DependsOn` is written as the label `shoal.depends-on`, which it overrules. A `Migration` completes before
    the services are updated; a job that another waits for is one anyway. If it is stored with the spec
    `Written`, it keeps that. Another service whose `Written` has no restart policy keeps its running policy,
    unless an earlier release stated that policy.
    `StartsAgain`: a service whose tasks have all ended is restarted.
    `Recreate`: its tasks are replaced even if nothing changes. `NoStart`: a service that is new or stopped
    is written, and is stopped afterwards; the flag has no effect on another service.
    Without `Pinning`, the image is used as given. `keep` takes the stack's digest for its name, and `never`
    does so without asking a registry. `resolved` gives the spec's digest to all wanted services with that
    name, and `newest` the registry's.
    `HostPaths` are the sources of the bind mounts that Compose would create if they were missing.
    """

    spec: ServiceSpec
    depends_on: str | None = None
    migration: bool = False
    written: ServiceSpec | None = None
    starts_again: bool = False
    registry_auth: str = ""
    recreate: bool = False
    pinning: Pinning = Pinning.AS_GIVEN
    host_paths: list[str] | msgspec.UnsetType = msgspec.UNSET
    no_start: bool = False


class Request(_Message, frozen=True, forbid_unknown_fields=True):
    """`ID` makes a request safe to repeat. With a plan's `Revision` it is refused if the stack has changed
    since. `Timeout` is the seconds for each wait. `Supersede` ends a running deployment that would not be
    rolled back."""

    id: _Short = msgspec.field(default="", name="ID")
    revision: _Short = ""
    timeout: _Seconds = 0
    allow_empty_volumes: bool = False
    supersede: bool = False


class WantedExpiry(_Message, frozen=True, forbid_unknown_fields=True):
    """The stack is removed so many seconds `After` its last deployment; with `Volumes` and `Variables` as by
    POST …/removal. Unless `Confirmed`, that is refused for a stack or data that has lived without."""

    after: Annotated[float, msgspec.Meta(ge=1, le=MAX_TIMEOUT_SECONDS)]
    volumes: bool = False
    variables: bool = False
    confirmed: bool = False


class Expiry(_Message, frozen=True):
    """A stack is removed `At` this time, unless it is deployed again. `After` is in seconds."""

    stack: str
    at: str
    after: float
    volumes: bool = False
    variables: bool = False


class WantedRemoval(_Message, frozen=True, forbid_unknown_fields=True):
    """`Volumes` also deletes the stack's own volumes, releases, built images and archived logs, and with
    `Variables` its kept variables. Without `Volumes`, `KeepInputs` leaves the secrets and configs of a stack
    that has inputs from outside Git and the cluster.

    `OnlyVolumes` limits the deletion to these names, by node id. Replicated and cluster volumes are under
    the empty id.
    """

    volumes: bool = False
    variables: bool = False
    keep_inputs: bool | msgspec.UnsetType = msgspec.UNSET
    only_volumes: dict[str, list[str]] | msgspec.UnsetType = msgspec.UNSET


class RemovedObject(_Message, frozen=True):
    """An object or volume is doomed, deleted or kept. `Why` says what keeps it, or holds its deletion up."""

    kind: str
    name: str
    fate: str
    node: str = ""
    why: str = ""


class Removal(_Message, frozen=True):
    """A stack's removal has `Ended` once the stack can be deployed again. So many of its `Tasks` still stop.

    `Objects` are its volumes and what had to stay; in a dry run, the cluster's objects that would go.
    `Nodes` have yet to delete their part, each for the reason given. A dry run has `TakesOnlyVolumes`, which
    the `shoal` command of 0.5.0 reads.
    """

    stack: str
    ended: bool = False
    tasks: int = 0
    objects: list[RemovedObject] = []
    nodes: dict[str, str] = {}
    takes_only_volumes: bool = False


class WantedStack(Request, frozen=True, forbid_unknown_fields=True):
    """A stack is wanted with these objects, by their full names.

    With a `Checkout`, another project's stack is refused. `CommitTime` is in seconds since 1970.
    `Prune` removes its other services, except those in `Spare`. Without `Defaults`, a new stack gets the safe
    ones, and another keeps what it has. `AsDocker` resumes paused updates, restarts no failed service, and
    waits for a crashing one, as `stack deploy` does. `Backup` is for an admin's restore from the backup of
    that id: it takes the place of any deployment, writes the specs as they are, and is never rolled back.
    With it, `shoal restore` sends the backup's record of the stack in `Remembered`, which is opaque.
    With `Partial`, the stack's other services stay as they are and belong to the release, so that a rollback
    to it gives the whole stack. Without `Expires`, the stack's expiry ends. With `NoBackup`, no backup
    is taken before a service with data gets another image. `ToldNotes` are the client's digests of the notes
    that its user has seen; later plans return them. With an admin's `UpgradeDatabase`, the data of PostgreSQL
    moves to the major version of its new image.
    """

    services: list[WantedService] = []
    networks: list[NetworkSpec] = []
    volumes: list[VolumeSpec] = []
    secrets: list[SecretSpec] = []
    configs: list[ConfigSpec] = []
    prune: bool = False
    spare: list[str] = []
    defaults: Literal["", "safe", "plain"] = ""
    as_docker: bool = False
    commit: _Short = ""
    subject: _Short = ""
    commit_time: Annotated[int, msgspec.Meta(ge=0, le=1 << 62)] = 0
    checkout: Checkout | None = None
    backup: _Short = ""
    remembered: str = ""
    partial: bool = False
    expires: WantedExpiry | None = None
    no_backup: bool = False
    inputs: InputReport | None = None
    told_notes: Annotated[tuple[_Digest, ...], msgspec.Meta(max_length=MAX_NOTES)] | None = None
    upgrade_database: bool = False

    @property
    def objects(self) -> int:
        """Return how many objects are wanted."""
        return len([*self.services, *self.networks, *self.volumes, *self.secrets, *self.configs])


class WantedRelease(Request, frozen=True, forbid_unknown_fields=True):
    """A stack is wanted as this release had it; 0: the last good one."""

    release: Annotated[int, msgspec.Meta(ge=0)] = 0


class Progress(StrEnum):
    """A step has got so far."""

    PENDING = "pending"
    RUNNING = "running"
    DONE = "done"
    CANARY = "canary"
    FAILED = "failed"
    SKIPPED = "skipped"
    """An optional migration has failed."""
    UNDOING = "undoing"
    UNDONE = "undone"


class ChangeReport(_Message, frozen=True):
    """A field, or its entry `Key`, is added, changed, emptied or removed."""

    field: str
    how: str
    key: str = ""
    old: str = ""
    new: str = ""
    by_hand: bool = False


class StepReport(_Message, frozen=True):
    """`Message` says what a step waits for. `Error` says why it has failed, also once it is undone.
    `Written`: its turn has come, and its write, if it has one, was not refused.
    `Upgrading`: it waits for a task that may be upgrading its data.
    `NoOldImage`: its service keeps its image or is new, so a rollback brings no older image to the data.
    `Hold`: the data guard keeps its task waiting for a user."""

    kind: str
    name: str
    action: str
    progress: Progress = Progress.PENDING
    id: str = msgspec.field(default="", name="ID")
    message: str = ""
    error: str = ""
    task: str = ""
    node: str = ""
    task_error: str = ""
    image: str = ""
    migration: bool = False
    follows: bool = False
    changes: list[ChangeReport] = []
    written: bool = False
    upgrading: bool = False
    no_old_image: bool = False
    hold: HoldReport | None = None


class Serving(_Message, frozen=True):
    """So many tasks of a service with a route or a published port take traffic now.

    `Answered`: its route answered Shoal's own request, and the release has not seen it fail since.
    """

    service: str
    running: int
    wanted: int
    answered: bool = False


class Release(_Message, frozen=True):
    """A release is one deployment of a stack. Lists leave out `Steps` and `Serving`.

    Its `Status` is storing, running or rolling-back while it is `Active`. Then it is deployed, crashing,
    canary, failed, rolled-back, cancelled or superseded. Reverted records a POST /shoal/rollback.
    `Unchanged`: nothing was to do, and this is the release that runs already.
    Its rollback has `Kept` these services on the new version. Those in `Failing` did not work at its end.
    `Finishing` has a sentence for each service whose old tasks are still at work after the release.
    Of the services in `Serving`, some may be `Stopped`, or `Moving` off a drained node while clients wait.
    `WayOut` says what to do now about a release that has gone wrong; lists leave it out.
    No node that is up has the built images of the services in `WithoutImage`, so a rollback to it is refused.
    So is one to a release from `BeforeUpgrade` of a database, whose image cannot read the present files.
    A stack's restore names its `Backup`. `Fault` is the failure of a controller that holds it up.
    """

    stack: str
    number: int
    status: str
    active: bool = False
    unchanged: bool = False
    message: str = ""
    created_at: str = ""
    ended_at: str = ""
    user: str = ""
    commit: str = ""
    subject: str = ""
    restores: int = 0
    rolls_back: bool = False
    warnings: list[str] = []
    steps: list[StepReport] = []
    serving: list[Serving] = []
    kept: list[str] = []
    failing: list[str] = []
    finishing: list[str] = []
    way_out: list[str] = []
    stopped: list[str] = []
    moving: list[str] = []
    without_image: list[str] = []
    backup: str = ""
    fault: str = ""
    before_upgrade: bool = False


class Releases(_Message, frozen=True):
    """A stack has these releases, the newest first. `RollbackTo` is the number of the last good one, or 0.

    The next deployment takes newer images for the tags in `PulledImages`.
    `KnowsStacks`, `KnowsHostPaths` and `TakesNoStart` are always true, for the `shoal` command of 0.5.0.
    """

    exists: bool
    safe: bool
    releases: list[Release] = []
    rollback_to: int = 0
    expiry: Expiry | None = None
    knows_stacks: bool = False
    pulled_images: list[str] = []
    knows_host_paths: bool = False
    takes_no_start: bool = False


class Refusal(_Message, frozen=True):
    """An object would be refused. `Cause` is the message without its advice.

    `Flag` is the flag of `shoal` that overrides the refusal, if one does.
    """

    kind: str
    name: str
    message: str
    code: str = ""
    cause: str = ""
    flag: str = ""

    def as_conflict(self) -> Conflict:
        """Return the refusal as an error."""
        return Conflict(self.message).unless(self.flag)


class RunningCommit(_Message, frozen=True):
    """A stack runs this commit, as `Release`. Deploying the later commit `ConfirmedBy` changed nothing."""

    name: str
    subject: str = ""
    time: int = 0
    release: int = 0
    confirmed_by: str = ""


class ProfileReport(_Message, frozen=True):
    """What a service is taken for: its `Role`, its kind of `Data`, and its database `Engine` if it has one.

    `Text` says the same in one line, with the reasons.
    """

    service: str
    role: str
    data: str
    engine: str
    text: str


class Preview(_Message, frozen=True):
    """A deployment would take these steps, which `Lines` tell people.

    It would be refused for any of `Refusals`, and for `EmptyVolumes` unless they are allowed. `Outcome` is as
    from POST /shoal/plan. `Irreversible` says what a rollback can't undo. `Running` is the number of
    a release under way that wants the same, or 0. `Expiry` says when the stack would be removed, or that it
    no longer would. `Corrects`: it changes the checks for which a release waits, and would end that release.
    `Obstacles` refuse the stack as a whole; without the query `gather` they are an error.
    `ImageLines` are those of `Lines` about logins and pins, which replace no task.
    `ToldNotes` are those of the last good release. `Profiles` are those of a safe stack's wanted services.
    """

    revision: str
    safe: bool
    steps: list[StepReport] = []
    lines: list[str] = []
    refusals: list[Refusal] = []
    empty_volumes: list[Refusal] = []
    warnings: list[str] = []
    restores: int = 0
    irreversible: list[str] = []
    outcome: dict[str, Any] | None = None
    running: int = 0
    expiry: str = ""
    corrects: bool = False
    running_commit: RunningCommit | None = None
    obstacles: list[Refusal] = []
    image_lines: list[str] = []
    inputs: InputVerdict | None = None
    told_notes: list[str] = []
    profiles: list[ProfileReport] = []
