"""A task is one run of a service's container."""

from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.objects.data_claim import DataMark
from cluster.objects.node import Node
from cluster.objects.service import Endpoint, Served
from cluster.spec import DriverConfig, GenericResource, Limits, PortConfig, TaskSpec
from cluster.states import OBSTACLES, TaskReason, TaskState

MACHINE_STOPS = "its machine stops"
"""A task has this message from when its node begins to stop it for a shutdown."""


class ContainerStatus(Record, frozen=True):
    """A container status has the id, pid, exit code and addresses of a task's container."""

    container_id: str = ""
    pid: int = 0
    exit_code: int = 0
    addresses: dict[str, tuple[str, ...]] = {}
    """This maps network ids to addresses with prefix, for networks whose addresses the nodes allocate."""
    anonymous_volumes: tuple[str, ...] = ()
    """The container has volumes at these paths that are removed with it, such as its image's."""
    image_volumes: tuple[str, ...] = ()
    """The node has given these names to volumes that no mount names, so the slot's next task has them."""
    foreign_mounts: tuple[str, ...] = ()
    """These sources of mounts hold no data of the node: sockets, devices, and file servers' shares."""
    image_digest: str = ""
    """The image has this digest in its registry. It is told only if the task's spec names none."""
    node_out_of_memory: bool = False
    """A process of it was killed for the node's shortage, not at its own limit."""


class TaskStatus(Record, frozen=True):
    """A task status has the observed state. `message` says what happens; `error` says why it failed."""

    state: TaskState = TaskState.NEW
    timestamp: int = 0
    message: str = ""
    error: str = ""
    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()  # host-mode ports as bound
    healthy: bool = True  # False while a health check fails: keeps the task out of the balancer
    ready: bool = True  # False while its readiness check fails: the same, and it goes on
    applied_by: str = ""  # node id of the manager or agent that wrote it
    reason: str = ""  # a TaskReason, or a later version's
    missing_path: str = ""  # the bind source for lack of which it was rejected
    quote: str = ""  # what `error` leaves out, as it may hold secrets: cluster.values.task_output
    listening: tuple[int, ...] = ()  # those of its `outer_ports` that were seen to listen
    deadline: int = 0  # by its node's clock, when a job's task is stopped as failed; 0: never
    loopback: tuple[int, ...] = ()  # those of the others that listen only on a loopback address
    missing_data: tuple[str, ...] = ()  # the `claimed_data` and `foreign_data` that it waits for
    data_verdicts: dict[str, str] = {}  # for each of these, the name of the node's `Verdict`
    databases: dict[str, str] = {}  # by a mount's source, the server whose data the node has seen there
    embedded_database: bool = False  # the node has seen one, such as SQLite, which replicas may share
    finishing: bool = False  # it has got its stop signal, and has a long grace period to end in
    ipv4_only: tuple[str, ...] = ()  # its ports, as "80:tcp", that take no IPv6 although its networks have it
    served: Served | None = None  # only in a safe stack, once it runs
    loose_databases: dict[str, str] = {}  # by the container's folder, those that lie outside any volume
    loose_files: str = ""  # one path where a container that keeps its files has written any worth keeping

    @property
    def blocked(self) -> bool:
        """Return whether `error` names the port or check that keeps or kept the task from traffic."""
        return self.reason in OBSTACLES

    @property
    def awaits_readiness(self) -> bool:
        """Return whether the task has started, and waits for a port or a check with no limit of its own."""
        return self.state is TaskState.STARTING and self.blocked and self.reason != TaskReason.WARMING_UP

    @property
    def confined(self) -> bool:
        """Return whether the task's awaited ports listen, but only on loopback."""
        return bool(self.loopback) and not self.listening

    @property
    def fit(self) -> bool:
        """Return whether the running task is healthy and ready, and so may get connections."""
        return self.healthy and self.ready

    @property
    def stands_by(self) -> bool:
        """Return whether the running task is a healthy standby, which gets no connections."""
        return self.reason == TaskReason.STANDBY


class NetworkAttachment(Record, frozen=True):
    """An attachment connects a task to one network; addresses are "a.b.c.d/prefix"."""

    network_id: str
    addresses: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}


class RestartHistory(Record, frozen=True):
    """A restart history counts a slot's restarts under its current spec; each replacement inherits it.

    `times` (ns since the epoch) are kept only as far as the policy's window needs them, and put forward by
    what was waited since beyond its delay; `streak` counts the latest runs that ended soon after they began.
    """

    count: int = 0
    streak: int = 0
    times: tuple[int, ...] = ()
    lacking: tuple[str, ...] = ()
    """These nodes have rejected the slot's tasks for a missing path, since one last ran."""


class VolumeAttachment(Record, frozen=True):
    """A volume attachment names, by id, the cluster volume behind one of a task's mounts."""

    volume_id: str
    target: str
    read_only: bool = False


class OneOff(Record, frozen=True):
    """This marks a task of `shoal run` (`cluster.protocol.one_offs`). Only `user` may attach to it."""

    user: str = ""
    window: tuple[int, int] = (0, 0)
    """Its terminal begins with these rows and columns."""
    for_restore: bool = False
    """It is a step of the restore for which its service waits."""


class Expectation(Record, frozen=True):
    """The managers tell a new task's node what it can't see there, but needs to judge readiness."""

    served: Served | None = None  # by its predecessors
    is_release: bool = False  # it replaces another version, or one that is no longer known
    changes_only_settings: bool = False  # that version had the same image
    has_unchanged_proxy: bool = False  # its release leaves a working proxy pointed at the served ports
    is_called: bool = False  # its image's EXPOSE counts; only told if no served port is known
    sets_up_data: bool = False  # it is a server with data, and has no predecessor
    host: str = ""  # its readiness check asks for this host name
    https: bool = False  # clients reach that name by HTTPS
    is_host_guessed: bool = False  # the name is of a wildcard, or of a route to another port or service
    has_followers: bool = False  # sidecars may open its ports, and may start only after it runs


class Task(StoreObject, frozen=True):
    """A task is one run of a service's container on a node; it is never restarted, only replaced.

    `slot` numbers replicas, and a job's completions, from 1; a global service's tasks have slot 0 and are
    told apart by node.
    """

    kind: ClassVar[str] = "task"
    service_id: str = ""
    service_name: str = ""
    service_labels: dict[str, str] = {}  # not always all of them: manager.orchestrator.task_labels
    slot: int = 0
    node_id: str = ""
    spec: TaskSpec = TaskSpec()
    spec_version: int = 0
    status: TaskStatus = TaskStatus()
    desired_state: TaskState = TaskState.NEW
    networks: tuple[NetworkAttachment, ...] = ()
    endpoint: Endpoint | None = None  # the service's endpoint when the task was made
    job_iteration: int | None = None
    generic_resources: tuple[GenericResource, ...] = ()
    volumes: tuple[VolumeAttachment, ...] = ()
    log_driver: DriverConfig | None = None  # the cluster's for tasks whose spec names none, when it was made
    registry_auth: str = ""
    held: bool = False  # it gets no node before what its service depends on is far enough
    running_at: int = 0  # leader's clock when it was first known to run; 0: not yet
    not_before: int = 0  # a replacement's desired state rises from ready to running no sooner (restart delay)
    restarts: RestartHistory = RestartHistory()
    moves: str = ""  # the task whose place it takes on another node (manager.orchestrator.moving)
    given_up: int | None = None  # the `down_at` of the outage in which its node is not waited for any more
    data_node: str = ""  # where its slot's local volumes were when it was made (manager.failover.data_node)
    data_history: tuple[str, ...] = ()  # the nodes on which its slot has left such data, the earliest first
    trace: str = ""  # the service's, if that request set this task off: cluster.tracing.of_task
    created_because: str = ""  # the orchestrator's and the scheduler's words, for those who ask
    placed_because: str = ""
    stopped_because: str = ""
    default_limits: Limits | None = None  # those of its stack's quota, when it was made
    one_off: OneOff | None = None
    bounded_log: bool = False  # set for 0.5.0, whose nodes limit no log without it
    ran_on: str = ""  # where the task that it replaces ran: that node takes it even with a full disk
    not_replaced: bool = False  # it was stopped without a successor
    image_node: str = ""  # its slot has run its image there, so that node needs no registry
    pulls_for: str = ""  # it only gets its image, for this step of a deployment, and is no service's task
    claimed_data: tuple[str, ...] = ()  # volumes and folders that its node must have, and may not make anew
    relieves: str = ""  # that task stops once this one is prepared (manager.orchestrator.successors.relief)
    host_name: str = ""  # its container has this name if it has data (manager.data.host_names)
    expectation: Expectation | None = None
    data_marks: dict[str, DataMark] = {}
    """By source: the mark that its `claimed_data` must have, and that its other local data gets."""
    outdated_data: tuple[str, ...] = ()
    """It is to get these volumes empty, so its node sets its older copies of them aside."""
    foreign_data: tuple[str, ...] = ()
    """Earlier tasks reported these sources as `foreign_mounts`. An empty local folder can't replace one."""
    evicted: bool = False
    """It was stopped for a cause outside its service, such as a lost node: `stopped_because` is its error."""
    files_of: str = ""
    """On node `ran_on`, it takes over the files with this id (cluster.extensions.keep_files)."""
    new_folders: tuple[str, ...] = ()
    """Its node creates these bound folders, unless it has had them (`cluster.volumes.host_folders`)."""

    @property
    def lacks_data(self) -> bool:
        """Return whether the task waits on its node, without a container, for data that is missing there."""
        return bool(self.status.missing_data) and self.status.state is TaskState.PREPARING

    @property
    def is_second_server(self) -> bool:
        """Return whether the node holds the task back, as another replica has its database's files."""
        return self.status.reason == TaskReason.SECOND_SERVER

    def gave_up_on(self, node: Node) -> bool:
        """Return whether the task has stopped waiting for a node that is down, in its present outage."""
        return self.given_up == node.status.down_at

    @property
    def running(self) -> bool:
        """Return whether the task runs, and is not asked to stop."""
        return self.status.state is TaskState.RUNNING and not self.desired_state.stops

    @property
    def slot_key(self) -> tuple[int, str]:
        """Return what the tasks of one slot share: its number, or else their node."""
        return self.slot, "" if self.slot else self.node_id

    @property
    def shown_slot(self) -> int | None:
        """Return the slot's number as clients see it, or None if the task has no slot. A job's slots begin
        with 0, as SwarmKit's do: the docker CLI counts on it."""
        if not self.slot:
            return None
        return self.slot if self.job_iteration is None else self.slot - 1

    @property
    def name(self) -> str:
        """Return the task's name: `service.slot.id`, or `service.node.id` for a global service."""
        slot = "run" if self.one_off is not None else self.shown_slot
        return f"{self.service_name}.{self.node_id if slot is None else slot}.{self.id}"
