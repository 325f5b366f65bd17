"""A deployment brings a stack to what is wanted, step by step. One that has ended is a release.

Its steps are objects of their own, as a service's tasks are: a stack can be larger than one write.
"""

from enum import IntEnum, StrEnum
from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.objects.deployment_policy import Kind, Policy, policy_for
from cluster.objects.service import Service
from cluster.spec import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec, VolumeSpec

_FINAL_CHECK = "(restore "


def final_check_name(run: str) -> str:
    """Return the `stack` of the deployment that ends a restore's run.

    That deployment judges services of any stack or of none, so it is filed under a name that no stack has.
    """
    return f"{_FINAL_CHECK}{run})"


def is_final_check(stack: str) -> bool:
    """Return whether a deployment or step with this `stack` belongs to a restore's final check."""
    return stack.startswith(_FINAL_CHECK)


class DeploymentStatus(StrEnum):
    """The first three are active. A stack has one active deployment at most."""

    STORING = "storing"
    """Its steps are still being written."""
    RUNNING = "running"
    ROLLING_BACK = "rolling-back"
    DEPLOYED = "deployed"
    CRASHING = "crashing"
    """It was deployed, and a service began to crash soon after."""
    CANARY = "canary"
    FAILED = "failed"
    ROLLED_BACK = "rolled-back"
    CANCELLED = "cancelled"
    SUPERSEDED = "superseded"
    REVERTED = "reverted"
    """It has no steps, and only records a rollback to a version of the history."""

    @property
    def active(self) -> bool:
        """Return whether the leader still works on such a deployment."""
        return self in (self.STORING, self.RUNNING, self.ROLLING_BACK)


class RouteState(StrEnum):
    """A service's HTTP routes were in this state when a deployment began."""

    WORKING = "working"
    UNPROBED = "unprobed"
    """They seemed to work, but a probe got no good answer. So only the requests of visitors count."""
    FAILING = "failing"
    """They did not work, or did not exist."""


class RouteDoubt(StrEnum):
    """A service's routes hold a deployment up for this reason."""

    ERRORS = "errors"
    UPGRADING = "upgrading"


class RestorePoint(Record, frozen=True):
    """A deployment backs its stack up before it changes anything."""

    volumes: tuple[str, ...] = ()
    """The backup must have these, as services write them with a new image."""
    uncovered: tuple[str, ...] = ()
    """Those services also write this data, which backups leave out."""
    created: tuple[str, ...] = ()
    """The release creates the services of these names on existing data, so the backup lacks them."""
    unsaved: tuple[str, ...] = ()
    """The backup lacks this, as a server had it only in memory."""
    backup: str = ""
    """The run of this id was asked for last."""
    attempts: int = 0
    stored: bool = False
    error: str = ""
    """The run has failed for this reason, which may name the repository and is hidden from teams."""


class UpgradeState(StrEnum):
    """A database's upgrade goes through these states (`manager.restores.upgrades`)."""

    PLANNED = "planned"
    MOVING = "moving"
    """A restore holds the service, and moves its data."""
    MOVED = "moved"
    """The volume has the new files, and the service may get its new spec. No client has reached it yet."""
    SERVING = "serving"
    """Clients may have written to the new files, so only a user can go back."""
    RETURNING = "returning"
    """A restore holds the service, and puts the old files back."""
    RETURNED = "returned"


class DatabaseUpgrade(Record, frozen=True):
    """A step's service gets its new image only after its data has moved to that image's major version."""

    volume: str
    node_id: str
    folder: str
    """The old files are in this folder of the volume."""
    old_version: str
    state: UpgradeState = UpgradeState.PLANNED
    stamp: str = ""
    """The old files are set aside under this stamp (`cluster.volumes.set_aside`)."""
    error: str = ""
    notes: tuple[str, ...] = ()
    """The new files lack this, such as a setting that the new version rejects."""


class Deployment(StoreObject, frozen=True):
    """A deployment has a number within its stack. `message` says why it has its status."""

    kind: ClassVar[str] = "deployment"
    stack: str = ""
    number: int = 0
    status: DeploymentStatus = DeploymentStatus.STORING
    message: str = ""
    ended_at: int = 0
    user: str = ""
    caller: str = ""
    """Its writes have the rights of this caller, as `Caller.header` gives it."""
    commit: str = ""
    subject: str = ""
    commit_time: int = 0
    """The commit was made so many seconds after 1970; 0: unknown."""
    confirmed_by: str = ""
    """A deployment of this later commit found nothing to change."""
    request: str = ""
    """The client chose this id, so that a repeated request starts no second deployment."""
    digest: str = ""
    """While it is active, a request with this digest wants the same."""
    safe: bool = False
    """The stack has the safe defaults."""
    first: bool = False
    """The stack had no service, or was only prepared for this deployment: nothing is there to go back to."""
    restores: int = 0
    """It is a rollback to the release of this number; if it is REVERTED, to that release's time."""
    backup: str = ""
    """It is a stack's restore from the backup of this id."""
    generation: int = 0
    """The cluster had been forced anew or restored so often when it began."""
    as_docker: bool = False
    """It comes from `shoal stack deploy`."""
    timeout: int = 0
    """Each wait may take so many ns; 0: the defaults."""
    allow_empty_volumes: bool = False
    cancelled_by: str = ""
    warnings: tuple[str, ...] = ()
    repeats: int = 0
    """It changes nothing of the good release of this number, but may restart tasks or bring logins."""
    routes: dict[str, RouteState] = {}
    doubted: dict[str, RouteDoubt] = {}
    probed: dict[str, int] = {}
    """The routes gave these HTTP statuses when it began. All three are by service id."""
    kept: tuple[str, ...] = ()
    """Its rollback has left the services of these names on the new version, for their data's sake."""
    failing: tuple[str, ...] = ()
    """The services of these names, or their routes, did not work when it ended."""
    restore_point: RestorePoint | None = None
    fault: str = ""
    """This failure of a controller holds it up. It is stored so that any manager can tell its clients."""
    told_notes: tuple[str, ...] | None = None
    """Its user has seen the notes with these digests. None: its client tells no notes."""
    upgrades: bool = False
    """One of its steps has an `upgrade`."""

    @property
    def policy(self) -> Policy:
        """Return the rules for this deployment, which follow from its stored flags."""
        if self.backup or is_final_check(self.stack):
            kind = Kind.RESTORE
        elif self.restores:
            kind = Kind.ROLLBACK
        else:
            kind = Kind.STACK_DEPLOY if self.as_docker else Kind.RELEASE
        return policy_for(kind, safe=self.safe, first=self.first, upgrades=self.upgrades)


class StepKind(StrEnum):
    """A step is about one object of such a kind."""

    IMAGE = "image"
    NETWORK = "network"
    VOLUME = "volume"
    SECRET = "secret"  # noqa: S105 (a kind of object)
    CONFIG = "config"
    SERVICE = "service"


class StepAction(StrEnum):
    """A step does this to its object."""

    PULL = "pull"
    CREATE = "create"
    UPDATE = "update"
    REPLACE = "replace"
    """The object is made anew."""
    REMOVE = "remove"
    KEEP = "keep"


class Stage(IntEnum):
    """A stage begins when all earlier steps are applied, and those that are gates are done."""

    PULL = 0
    NETWORKS = 5
    CLEAR = 10
    """Services that are in the way of the first ones go."""
    PREPARE = 20
    UPGRADE = 25
    """Databases move their data to a new major version, and start on it."""
    MIGRATE = 30
    """The migrations run, after the services that they need."""
    PRUNE = 40
    ROTATE = 50
    """The other secrets and configs get their content."""
    UPDATE = 60
    CLEAN_UP = 70


class StepState(StrEnum):
    """A step's state is stored in the write that it speaks of, so no write is made twice.

    Whether an applied or undone step is done is read from the cluster.
    """

    PENDING = "pending"
    APPLIED = "applied"
    FAILED = "failed"
    UNDONE = "undone"
    STUCK = "stuck"
    """It can't be undone."""


class Wait(Record, frozen=True):
    """A step waits until the service of this full name meets a condition of `depends_on`."""

    name: str
    condition: str
    required: bool = True


class FieldChange(Record, frozen=True):
    """A step changes this field, named as Compose files do. Confidential values are left out."""

    field: str
    how: str = "changed"
    """added, changed, emptied or removed"""
    key: str = ""
    """The entry of a list or map, such as a variable's name."""
    old: str = ""
    new: str = ""
    by_hand: bool = False
    """The old value is not the last release's: somebody has set it since."""


class DeploymentStep(StoreObject, frozen=True):
    """A step has one object as it is wanted, in the field of its kind, and what is needed to undo it."""

    kind: ClassVar[str] = "deployment_step"
    deployment_id: str = ""
    stack: str = ""
    position: int = 0
    object_kind: StepKind = StepKind.SERVICE
    name: str = ""
    action: StepAction = StepAction.KEEP
    object_id: str = ""
    """The object has this id once the step is applied."""
    old_id: str = ""
    """This object had the name before."""
    stage: Stage = Stage.UPDATE
    gate: bool = False
    waits: tuple[Wait, ...] = ()
    changes: tuple[FieldChange, ...] = ()

    state: StepState = StepState.PENDING
    since: int = 0
    """It was applied or undone at this time (ns); 0: it has written nothing."""
    since_version: int = 0
    error: str = ""
    task_id: str = ""
    """This task's end has made it fail."""
    node: str = ""
    task_error: str = ""

    network: NetworkSpec | None = None
    volume: VolumeSpec | None = None
    old_network: NetworkSpec | None = None
    old_volume: VolumeSpec | None = None
    old_labels: dict[str, str] | None = None
    """A secret or config had these, and keeps its content."""
    secret: SecretSpec | None = None
    config: ConfigSpec | None = None
    """Secrets and configs have their data here only until they are written."""
    content_hash: str = ""
    """By this a rollback knows the content of a secret or config that was removed and made anew."""
    holds: tuple[str, ...] = ()
    """These cluster images, and versions of secrets and configs, are kept for a way back."""

    service: ServiceSpec | None = None
    """The spec is in its stored form, with ids."""
    before: Service | None = None
    earlier_image: str = ""
    """The service is created on data that a removed one has written with this image."""
    successor: str = ""
    """The removed service returns with the container of the step of this id, which has run on its data."""
    network_names: dict[str, str] = {}
    sent_objects: tuple[str, ...] | None = None
    registry_auth: str = ""
    keeps_scale: bool = False
    migration: bool = False
    optional: bool = False
    """The deployment goes on if this migration fails."""
    follows: bool = False
    """The service is not in the files, and only gets the new secrets and configs that it uses."""
    recorded: bool = False
    """The service is left alone by a partial deployment, and only noted for a rollback to this release."""
    one_way: bool = False
    """It is not undone: a job would run again."""
    was_ready: bool = False
    crashes: int = 0
    """A slot had crashed so often in a row before."""
    moving: tuple[str, ...] = ()
    """These host names and ports go from or to the services of the ids `partners`."""
    partners: tuple[str, ...] = ()
    needed_by: tuple[str, ...] = ()
    """The services of the steps with these ids wait for the image, whose whole name is `object_id`."""
    had_ended: bool = False
    """All tasks of the service had ended, so none stops."""
    new_folders: dict[str, tuple[str, ...]] = {}
    """The service gets these as its `Service.new_folders`."""
    no_start: bool = False
    """The service is stopped after this step, which therefore waits for no dependency and for no task."""
    upgrade: DatabaseUpgrade | None = None

    @property
    def changed(self) -> bool:
        """Return whether the step does more than keep its object."""
        return self.action is not StepAction.KEEP


class StackExpiry(StoreObject, frozen=True):
    """Format 4 keeps `Stack.expiry` in this object. The id is the stack's name."""

    kind: ClassVar[str] = "stack_expiry"
    at: int = 0
    after: int = 0
    volumes: bool = False
    variables: bool = False
    caller: str = ""
    """The removal has the rights of this caller, as `Caller.header` gives it."""
    generation: int = 0
    """The cluster had been forced anew or restored so often when `at` was set."""


class RemovalPhase(StrEnum):
    """A stack can't be deployed before its removal has ended."""

    OBJECTS = "objects"
    """The services go, dependents first, and then secrets, configs and networks."""
    DATA = "data"
    """Volumes, releases, images and logs go."""
    ENDED = "ended"
    """Nodes that were not reached delete their part when they are."""


class Fate(StrEnum):
    """A removal does this to a volume or an object."""

    DOOMED = "doomed"
    DELETED = "deleted"
    KEPT = "kept"


class Remnant(Record, frozen=True):
    """A removal has come to this volume, or has had to keep this object. `why` says what keeps it."""

    kind: str
    name: str
    fate: Fate
    node_id: str = ""
    node: str = ""
    why: str = ""


class NamedVolume(Record, frozen=True):
    """A user has agreed at `agreed_at` to delete this volume. Only a local one has a `node_id`."""

    name: str
    node_id: str = ""
    agreed_at: int = 0
    created_at: int = 0
    """Its node had reported this creation time, which a move keeps; 0 if it had not."""


class StackRemoval(StoreObject, frozen=True):
    """The stack whose name is the id is being removed, or was a short while ago, or nodes still have to."""

    kind: ClassVar[str] = "stack_removal"
    phase: RemovalPhase = RemovalPhase.OBJECTS
    since: int = 0
    """Its present wait began then."""
    caller: str = ""
    """Its writes have the rights of this caller, as `Caller.header` gives it."""
    expired: bool = False
    volumes: bool = False
    variables: bool = False
    keeps_inputs: bool = False
    """It leaves the secrets and configs, as the stack has inputs that may exist nowhere else."""
    index: int = 0
    """It began at this version of the state, and leaves the objects that were created later."""
    began: int = 0
    """It leaves the volumes that a task from after this time has used, and the images handed in since."""
    own: tuple[str, ...] = ()
    external: tuple[str, ...] = ()
    """The services mounted the volumes of these names."""
    stopping: tuple[str, ...] = ()
    """The services of these ids were removed last."""
    nodes: tuple[str, ...] = ()
    """These nodes have yet to delete the stack's volumes and logs, and get no task of it until then."""
    remnants: tuple[Remnant, ...] = ()
    named: tuple[NamedVolume, ...] | None = None
    """It deletes no volumes but these. None: nobody was shown a list, as at an expiry."""
    known_on_absent: dict[str, tuple[str, ...]] = {}
    """Without a list, each of these nodes, which were down, deletes only its known volumes."""
