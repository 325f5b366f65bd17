"""A manager and an agent exchange these messages as msgpack frames on one WebSocket over mutual TLS.

The agent opens `/session` on a manager's port 2377. A follower answers `SessionRedirect`, or relays the
session to the leader. Each direction is a sequence of tagged structs. Assignments carry a rising `sequence`;
the agent answers `Applied` once the network part is in its kernel, which is what lets the leader signal a
task only after every node has taken it out of its balancer.
"""

from typing import Any, Generic, TypeVar, get_args

import msgspec

from cluster.extensions.http import HttpKeys
from cluster.objects import Config, NodeDescription, Secret, Task, TaskStatus, User
from cluster.objects.ingress import NodeIngress
from cluster.protocol.codec import Codec
from cluster.protocol.csi import Order, Outcome
from cluster.protocol.dataplane import DataplaneChanges
from cluster.protocol.diagnosis import DataPath, NodeReport, TraceQuery
from cluster.protocol.log_search import LogSearch
from cluster.protocol.registries import RegistryQuestion
from cluster.protocol.tunnels import TunnelRequest
from cluster.protocol.usage import NodeUsage, Probe, Trial
from cluster.spec import ContainerSpec

T = TypeVar("T")


class Message(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="t"):
    """Message is the base of all frames."""


class ManagerAddress(msgspec.Struct, frozen=True):
    """An agent may connect to this manager, at "ip:port"."""

    node_id: str
    address: str


# --- agent → manager ----------------------------------------------------------------------------------


class Hello(Message, frozen=True, tag="hello"):
    """The agent opens a session with this message. The node's identity is its certificate's."""

    description: NodeDescription
    address: str = ""  # advertised address; empty: the connection's source
    data_path_address: str = ""
    protocol: int = 1
    trust_root: str = ""  # the root certificates that the node trusts (PEM)
    diagnosis: bool = False  # it answers DiagnosisRequest
    usage: bool = False  # it answers UsageRequest
    stays: bool = False  # it answers LeaderChanged
    peer_sums: bytes = b""  # which peers it knows (peer_digests.py); empty: it is to be told of all
    users: bool = False  # it takes UsersChanged
    instance: str = ""  # random for each start of shoald; with it, the agent knows Ping and IdentityTaken
    choice: int = 0  # Membership.choice
    unreachable: str = ""  # a leader's address that it can't reach; that leader's followers relay the session


class Heartbeat(Message, frozen=True, tag="heartbeat"):
    """The agent sends a heartbeat in every period that the Welcome names, to show that it is alive."""

    time: int = 0  # by the node's clock (Unix time, ns); 0: not told


class TaskStatusUpdate(msgspec.Struct, frozen=True):
    """An update has one task's new status."""

    task_id: str
    status: TaskStatus


class StatusReport(Message, frozen=True, tag="status"):
    """The agent reports a batch of task statuses; StatusAck answers once they are committed."""

    number: int
    updates: tuple[TaskStatusUpdate, ...]


class DescriptionChanged(Message, frozen=True, tag="description"):
    """The node's description changed (labels, resources)."""

    description: NodeDescription


class Applied(Message, frozen=True, tag="applied"):
    """All assignments up to `sequence` are in force, in the kernel too."""

    sequence: int


class LogChunk(Message, frozen=True, tag="log_chunk"):
    """A log chunk is a piece of the requested logs. `stream` is 1 (stdout) or 2 (stderr), `timestamp` in ns.

    `attributes` are those of the container's log options, when details were asked for.
    """

    request: int
    task_id: str
    timestamp: int
    stream: int
    data: bytes
    attributes: dict[str, str] = {}
    task_name: str = ""  # only of a removed task
    node_id: str = ""  # the leader fills it in for a removed task
    packed: bool = False  # `data` is a batch of lines with their own times and streams (log_lines.py)
    payloads: ContainerSpec | None = None  # a removed task's secrets and configs: `LogSearch.announce`


class LogEnd(Message, frozen=True, tag="log_end"):
    """The logs of this request have ended; `error` says why if they ended early."""

    request: int
    error: str = ""


class Diagnosis(Message, frozen=True, tag="diagnosis"):
    """The agent answers DiagnosisRequest at once with its clock (Unix time, ns), later with its report."""

    request: int
    clock: int = 0
    report: NodeReport | None = None
    step: int | None = None  # it has taken so many steps, and awaits DiagnosisStep; None: it waits for nobody


class Usage(Message, frozen=True, tag="usage"):
    """The agent answers UsageRequest with the resource usage of its node and tasks."""

    usage: NodeUsage


class Visited(Message, frozen=True, tag="visited"):
    """Clients connected to these services, which are to be activated if they are scaled to zero."""

    services: tuple[str, ...]


class UsersSeen(Message, frozen=True, tag="users_seen"):
    """The agent reports when these users made their latest requests to this node (Unix time, ns)."""

    times: dict[str, int]


class VolumeOutcome(Message, frozen=True, tag="volume_outcome"):
    """The agent answers VolumeOrder with the CSI driver's result."""

    request: int
    outcome: Outcome


class Leaving(Message, frozen=True, tag="leaving"):
    """The node leaves the cluster for good: this session is its last."""


# --- manager → agent ----------------------------------------------------------------------------------


class Welcome(Message, frozen=True, tag="welcome"):
    """The manager has opened the session; the heartbeat period is in nanoseconds."""

    session_id: str
    heartbeat_period: int
    managers: tuple[ManagerAddress, ...] = ()
    bounded_logs: bool = False  # sent as true, or a node of 0.5.0 limits no container's log


class SessionRedirect(Message, frozen=True, tag="redirect"):
    """This manager does not lead; try `leader` (empty: none known, try again later)."""

    leader: str = ""
    managers: tuple[ManagerAddress, ...] = ()


class LeaderChanged(Message, frozen=True, tag="leader_changed"):
    """The session is over, but the connection goes on: say hello again, for the next leader. Only agents that
    say in their hello that they stay are told so."""


class ManagersChanged(Message, frozen=True, tag="managers"):
    """The agent is to fall back to these managers from now on."""

    managers: tuple[ManagerAddress, ...]


class UsersChanged(Message, frozen=True, tag="users"):
    """The manager lists all users, removed ones too, as of this version of the cluster object."""

    users: tuple[User, ...] = ()
    version: int = 0


class RoleChanged(Message, frozen=True, tag="role"):
    """The node should renew its certificate: its role changed (promotion, demotion) or it expires soon."""

    role: str


class Assignments(Message, frozen=True, tag="assignments"):
    """Assignments say what the node should run and know. `full` replaces everything; else they are a delta.

    Tasks, secrets and configs come only where a task of this node needs them.
    """

    sequence: int
    full: bool = False
    tasks: tuple[Task, ...] = ()
    removed_tasks: tuple[str, ...] = ()
    secrets: tuple[Secret, ...] = ()
    removed_secrets: tuple[str, ...] = ()
    configs: tuple[Config, ...] = ()
    removed_configs: tuple[str, ...] = ()
    dataplane: DataplaneChanges = DataplaneChanges()
    http: HttpKeys | None = None  # None: as before
    ingress: NodeIngress | None = None  # None: as before


class HeartbeatAck(Message, frozen=True, tag="heartbeat_ack"):
    """The manager still leads: answers each heartbeat, so that an agent notices a silent leader.

    `period`: the heartbeat period from now on, in ns; 0: as before.
    """

    period: int = 0


class StatusAck(Message, frozen=True, tag="status_ack"):
    """The statuses of report `number` are committed."""

    number: int


class LogRequest(Message, frozen=True, tag="log_request"):
    """The manager asks for these tasks' logs. `since` and `until` are in ns, `tail` in lines (-1: all)."""

    request: int
    task_ids: tuple[str, ...]
    follow: bool = False
    since: int = 0
    until: int = 0
    tail: int = -1
    stdout: bool = True
    stderr: bool = True
    details: bool = False
    search: LogSearch | None = None  # answered in order of time
    window: int = 0  # asks for packed chunks, no more than this weight unread


class LogRead(Message, frozen=True, tag="log_read"):
    """The reader has taken packed chunks, or a search's, of this weight, so the agent may send more."""

    request: int
    weight: int


class LogCancel(Message, frozen=True, tag="log_cancel"):
    """The manager cancels a log request, because its client has gone."""

    request: int


class DiagnosisRequest(Message, frozen=True, tag="diagnosis_request"):
    """The manager asks the agent to probe its connectivity with these nodes and managers."""

    request: int
    token: bytes  # 16 bytes; marks this request's packets
    nodes: dict[str, str]  # whom to send to: node id → data-path address
    managers: tuple[ManagerAddress, ...] = ()
    examine: bool = True  # say what is wrong with the node itself, too
    trace: TraceQuery | None = None  # follow this packet, and do nothing else
    access_log: int = 0  # send so many last lines of the access log, and do nothing else
    brief: bool = False  # send small probes only
    in_steps: bool = False  # send probes once all nodes listen, and listen until all have sent
    data_paths: tuple[DataPath, ...] = ()  # say which of this node's hold no data, and do nothing else
    registries: tuple[RegistryQuestion, ...] = ()  # ask these, and do nothing else
    images: tuple[str, ...] = ()  # say which of these this node lacks, and do nothing else
    host_paths: tuple[
        str, ...
    ] = ()  # describe these paths, say which `images` are lacking, and do nothing else
    postgres_data: tuple[DataPath, ...] = ()  # describe this data and the `images`, and do nothing else


class DiagnosisStep(Message, frozen=True, tag="diagnosis_step"):
    """All nodes have taken the step after which this one waits."""

    request: int


class UsageRequest(Message, frozen=True, tag="usage_request"):
    """The manager asks for resource usage, and for some tasks' connection counts, which take longer."""

    connections: tuple[str, ...] = ()
    trials: dict[str, Trial] = {}
    """From now on the node counts the HTTP requests of these trials, by service id, and of no others."""
    probes: dict[str, Probe] = {}
    """The node sends these requests once, and answers with their statuses; both by service id."""


class VolumeOrder(Message, frozen=True, tag="volume_order"):
    """The manager asks the agent to call a CSI driver. Only nodes that have reported one are asked."""

    request: int
    order: Order


class VolumesChanged(Message, frozen=True, tag="volumes_changed"):
    """The node is to keep copies of other volumes than before, or to remove some: it asks which."""

    sync: str = ""
    """Of the node's sync volumes, only this one has a new order; "": any may have."""


class VolumeWanted(Message, frozen=True, tag="volume_wanted"):
    """Another node copies a volume of this one's: connect to the manager, and name the transfer.

    `peer` is the other node's id.
    """

    transfer: str
    volume: str
    peer: str = ""


class TaskWanted(Message, frozen=True, tag="task_wanted"):
    """Another node takes over a task by live migration: freeze the task, connect to the manager, and name the
    transfer. `connections` is always set, as a node of 0.5.0 leaves the open connections out without it."""

    transfer: str
    task_id: str
    successor: str
    connections: bool = False


class TunnelWanted(Message, frozen=True, tag="tunnel_wanted"):
    """A client wants a tunnel to a task: connect to the manager at `address`, and name the tunnel.

    `confined`: the client is no admin, and gets no more power than the task's own user has.
    """

    tunnel: str
    address: str
    task_id: str
    request: TunnelRequest
    confined: bool = True


class FloatingWanted(Message, frozen=True, tag="floating_wanted"):
    """The node is a candidate for a floating address: it is to begin its reports (floating.py)."""


class ImagesChanged(Message, frozen=True, tag="images_changed"):
    """The node has orders about cluster images: it is to report (images.py)."""


class Removed(Message, frozen=True, tag="removed"):
    """The node was removed from the cluster: it leaves and forgets its certificate."""

    message: str = ""


class Ping(Message, frozen=True, tag="ping"):
    """Another machine claims to be this node: the agent answers with a heartbeat at once."""


class RestartAck(Message, frozen=True, tag="restart_ack"):
    """The node's `NodeDescription.restarting` is committed, so any later leader waits for the restart too."""


class IdentityTaken(Message, frozen=True, tag="identity_taken"):
    """The agent is refused, because the machine at the IP `holder` runs as this node."""

    holder: str
    choice: int = 0  # the holder's Membership.choice


AgentMessage = (
    Hello
    | Heartbeat
    | StatusReport
    | DescriptionChanged
    | Applied
    | LogChunk
    | LogEnd
    | Diagnosis
    | Usage
    | Visited
    | UsersSeen
    | VolumeOutcome
    | Leaving
)
ManagerMessage = (
    Welcome
    | SessionRedirect
    | LeaderChanged
    | ManagersChanged
    | UsersChanged
    | RoleChanged
    | Assignments
    | HeartbeatAck
    | StatusAck
    | LogRequest
    | LogRead
    | LogCancel
    | DiagnosisRequest
    | DiagnosisStep
    | UsageRequest
    | VolumeOrder
    | VolumesChanged
    | VolumeWanted
    | TaskWanted
    | TunnelWanted
    | FloatingWanted
    | ImagesChanged
    | Removed
    | Ping
    | IdentityTaken
    | RestartAck
)


class UnknownMessage(Exception):
    """A peer of a newer version sent a kind of message that this version does not know.

    It is to be passed over: what a peer must not pass over raises `Hello.protocol`
    (docs/concepts/versions.md).
    """


class _Tag(msgspec.Struct):
    t: str


_tag = msgspec.msgpack.Decoder(_Tag)


def kind_of(frame: bytes) -> str:
    """Return the tag of the message in a frame. Raises MsgspecError or ValueError when it is none."""
    return _tag.decode(frame).t


class MessageCodec(Generic[T]):
    """A message codec handles one direction's frames, and preserves the fields of a newer peer."""

    def __init__(self, union: Any) -> None:
        self._codec: Codec[T] = Codec(union)
        self._kinds = {kind.__struct_config__.tag for kind in get_args(union)}

    def encode(self, message: T) -> bytes:
        """Encode the message as one frame."""
        return self._codec.encode(message)

    def decode(self, frame: bytes) -> T:
        """Decode a frame. Raises UnknownMessage, or MsgspecError or ValueError if it is malformed."""
        try:
            return self._codec.decode(frame)
        except msgspec.ValidationError:
            kind = kind_of(frame)
            if kind in self._kinds:
                raise
            raise UnknownMessage(kind) from None


def agent_messages() -> MessageCodec[AgentMessage]:
    """Return the codec of the messages that agents send."""
    return MessageCodec(AgentMessage)


def manager_messages() -> MessageCodec[ManagerMessage]:
    """Return the codec of the messages that managers send to agents."""
    return MessageCodec(ManagerMessage)
