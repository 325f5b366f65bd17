"""These functions say, with figures, why a node takes a task or refuses it. Pure."""

from collections import Counter
from dataclasses import dataclass, replace
from functools import cached_property

from cluster.api.readiness import HoldReport
from cluster.errors import InvalidArgument
from cluster.extensions.affinity import affinity
from cluster.objects import Node, Task
from cluster.states import NodeState, TaskState
from manager.constraint import expression
from manager.constraint.enforcer import unfit
from manager.data.hold import Hold
from manager.data.placement import data_rule, hold_on_node
from manager.data.remedies import remedies
from manager.data.renamed_nodes import former_name
from manager.data.sidecars import barred_by_followers
from manager.scheduler import filters
from manager.scheduler.affinity import group_home
from manager.scheduler.data_locality import home
from manager.scheduler.decide import confirm, decide
from manager.scheduler.filters import Requirements, refusal
from manager.scheduler.nodes import NodeInfo
from manager.scheduler.table import NodeTable
from manager.scheduler.volume_locality import volume_hold, waits_for
from manager.store import View

_MIB = 1 << 20


@dataclass(frozen=True, slots=True)
class NodeVerdict:
    """A verdict says whether one node takes one task, and why. `filter` names what refuses it, "" when it
    fits."""

    node_id: str
    hostname: str
    filter: str
    reason: str
    former_name: str = ""
    """The task requires this hostname, which the node had when it last ran the service."""


class Nodes:
    """This class answers questions about one view's nodes; it builds its table at the first question."""

    def __init__(self, view: View) -> None:
        self._view = view

    @cached_property
    def _table(self) -> NodeTable:
        view = self._view
        return NodeTable.of(view)

    def waits_for(self, task: Task) -> str:
        """Return what no node can have at present: the content of the task's volumes. "" if there is
        nothing."""
        return waits_for(self._table, task)

    def hold(self, task: Task) -> Hold | None:
        """Return why a task waits for its data, as the scheduler or the task's node has found."""
        if task.desired_state.stops or task.held or task.status.state < TaskState.PENDING:
            return None
        node = self._view.get(Node, task.node_id)
        is_lost = node is not None and node.status.state is NodeState.DOWN
        if (is_lost or task.status.state < TaskState.STARTING) and (hold := volume_hold(self._view, task)):
            return hold
        if task.status.state >= TaskState.ASSIGNED:
            return hold_on_node(self._view, task)
        if not self._is_ruled(task):
            return None
        return (confirm(self._table, task) if task.node_id else decide(self._table, [task], 0)).hold

    def report(self, task: Task | None, now: int) -> HoldReport | None:
        """Return a task's hold with its ways out, if the hold needs a user. `now` is Unix time in ns."""
        # The scheduler has not refused a task without an error, so an ordinary start costs no table.
        if task is None or not (task.status.error or task.node_id):
            return None
        if (hold := self.hold(task)) is None or hold.kind.ends_by_itself:
            return None
        ways = [str(each) for each in remedies(self._view, task, hold, now)]
        return HoldReport(kind=hold.kind, why=hold.why, ways=ways)

    def _is_ruled(self, task: Task) -> bool:
        rule = data_rule(self._view, task)
        return bool(rule.located or rule.barred or rule.holds or barred_by_followers(self._view, task))

    def waits_at_home(self, task: Task) -> str:
        """Say why a task without a `hold` waits for the node with its local data or its group; or ""."""
        if self._is_ruled(task):
            return ""
        table = self._table
        find = group_home if affinity(task.service_labels) and not task.node_id else home
        try:
            place = find(table, task, Requirements.of(task, table.drivers, table.encrypted, table.volumes))
        except InvalidArgument:
            return ""
        return place.waits if place is not None else ""

    def verdicts(self, task: Task) -> list[NodeVerdict]:
        """Return every node's verdict on a waiting task, by hostname; of one made for a node, only that
        node's."""
        table = self._table
        wanted = [info for info in table if task.node_id in ("", info.node.id)]
        try:
            needs = Requirements.of(task, table.drivers, table.encrypted, table.volumes)
        except InvalidArgument as error:
            return [_verdict(info, "constraints", str(error)) for info in wanted]
        judged = []
        for info in wanted:
            refused = refusal(info, needs)
            if refused is None:
                judged.append(_verdict(info, "", "it fits"))
            else:
                name = next(iter(filters.names({refused: 1})))
                former = former_name(self._view, task, info.node) if refused == filters.CONSTRAINTS else ""
                verdict = _verdict(info, name, _reason(info, needs, refused))
                judged.append(_renamed(verdict, former) if former else verdict)
        return sorted(judged, key=lambda verdict: (verdict.hostname, verdict.node_id))

    def meant_for(self, task: Task, judged: list[NodeVerdict]) -> list[NodeVerdict]:
        """Return the verdicts of the nodes that a task's constraints mean, if they rule out others."""
        if not any(each.filter == "constraints" for each in judged):
            return judged
        nodes = self._view.by_id(Node)
        meant = [e for e in judged if (node := nodes.get(e.node_id)) and not unfit(task.spec, node)]
        return meant or [each for each in judged if each.former_name] or judged


def _verdict(info: NodeInfo, filter: str, reason: str) -> NodeVerdict:
    return NodeVerdict(info.node.id, info.node.display_name, filter, reason)


def _renamed(verdict: NodeVerdict, former: str) -> NodeVerdict:
    return replace(verdict, reason=f"it was renamed from {former}, and {verdict.reason}", former_name=former)


def _reason(info: NodeInfo, needs: Requirements, refused: int) -> str:
    match refused:
        case filters.READY:
            return _unavailable(info.node)
        case filters.RESOURCES:
            return _short_of(info, needs)
        case filters.PLUGINS:
            have = info.node.description.engine.plugins
            missing = ", ".join(f"{kind.lower()} {name}" for kind, name in sorted(needs.plugins - set(have)))
            return f"it lacks the driver for {missing}"
        case filters.ENCRYPTION:
            return f"it can't encrypt networks: {filters.unencrypted(info.node)}"
        case filters.DRBD:
            return "it does not support sync volumes: run `shoal doctor` on the node to see what is missing"
        case filters.DISK:
            return f"its disk is too full ({info.node.description.disk_full})"
        case filters.DEVICES:
            return f"it has no {', '.join(needs.options.lacking(info.node.description.devices))}"
        case filters.CONSTRAINTS:
            return "; ".join(
                _unmet(each, info.node) for each in needs.constraints if not each.matches(info.node)
            )
        case filters.PLATFORM:
            platform = info.node.description.platform
            wanted = ", ".join(f"{each.os or 'any'}/{each.architecture or 'any'}" for each in needs.platforms)
            return f"it is {platform.os}/{platform.architecture}; the image is for {wanted}"
        case filters.HOST_PORTS:
            taken = sorted(
                f"{port}/{protocol}" for protocol, port in needs.ports if info.ports[(protocol, port)]
            )
            return f"its port {', '.join(taken)} is in use by another task"
        case filters.VOLUMES if needs.volumes is not None:
            return needs.volumes.why(info.node)
    running = info.active_by_service[needs.service_id]
    return f"it has {running} of the service's tasks, and the limit per node is {needs.max_replicas}"


def _unavailable(node: Node) -> str:
    if node.status.state is not NodeState.READY:
        return f"it is {node.status.state.value}" + (
            f" ({node.status.message})" if node.status.message else ""
        )
    if node.description.stopping:
        return "its machine stops"
    return f"its availability is {node.spec.availability.value}"


def _short_of(info: NodeInfo, needs: Requirements) -> str:
    short = []
    if needs.nano_cpus > info.free_cpus:
        total = info.node.description.resources.nano_cpus
        short.append(
            f"the task reserves {_cores(needs.nano_cpus)} CPUs, but only {_cores(max(0, info.free_cpus))} "
            f"of the node's {_cores(total)} are free"
        )
    if needs.memory_bytes > info.free_memory:
        total = info.node.description.resources.memory_bytes
        short.append(
            f"the task reserves {_mebibytes(needs.memory_bytes)} of memory, but only "
            f"{_mebibytes(max(0, info.free_memory))} of the node's {_mebibytes(total)} are free"
        )
    for kind, amount in needs.generic.items():
        if amount > info.free_generic(kind):
            short.append(
                f"the task requires {amount} of {kind}, but only {max(0, info.free_generic(kind))} are free"
            )
    if needs.named and not short:
        wanted = ", ".join(f"{kind}={name}" for kind, name in sorted(needs.named))
        short.append(f"the task requires {wanted}, which is missing or in use on the node")
    return "; ".join(short)


def _cores(nano_cpus: int) -> str:
    return f"{nano_cpus / 10**9:g}"


def _mebibytes(count: int) -> str:
    return f"{count / _MIB:.0f} MiB"


def _unmet(condition: expression.Constraint, node: Node) -> str:
    key = condition.key.lower()
    actual = node.status.address if key == "node.ip" else expression.attribute(node, condition.key)
    if actual is None:
        return f"{condition}: there is no such key"
    return f"the service requires {condition}, but the node's {condition.key} is {actual or 'not set'}"


_ADVICE = {
    "ready": "Make a node available. `shoal node ls` shows the state of each node, and `shoal node update "
    "--availability active NODE` lets a node accept tasks.",
    "resources": "Add a node, free resources by scaling down or removing services, or lower the service's "
    "reservations (`shoal service update --reserve-cpu … --reserve-memory …`).",
    "plugins": "Use drivers that the nodes have.",
    "encryption": "Enable WireGuard on the nodes (`modprobe wireguard`, or install wireguard-go), "
    "then check with "
    "`shoal doctor`.",
    "devices": "Describe the device on a node that has it, in a file in `/etc/cdi`, or request "
    "another device.",
    "constraints": "Label a node (`shoal node update --label-add KEY=VALUE NODE`), or remove the "
    "constraint (`shoal "
    "service update --constraint-rm CONSTRAINT SERVICE`).",
    "platform": "Use an image for the nodes' platform, or add a node that the image is for.",
    "host-ports": "Publish another port, use the routing mesh (`mode=ingress`), or run no more tasks than "
    "there are nodes.",
    "volumes": "Check the volume with `docker volume inspect NAME`. Nodes need the volume's driver, and the "
    "volume's scope and sharing mode limit how many tasks can use it at a time.",
    "DRBD": "Run `shoal doctor` on the nodes to see what they lack for sync volumes.",
    "disk": "Free disk space on the nodes. Run `docker system df --verbose` on a node to see what uses the "
    "space.",
    "max-replicas": "Add a node, scale the service down, or raise `--replicas-max-per-node`.",
}


def advice(judged: list[NodeVerdict]) -> list[str]:
    """Return what to do so that a task fits: a sentence for each filter that refuses nodes, the commonest
    first. Of equals, nodes that are away come last: that is told of the nodes themselves."""
    counts = Counter(verdict.filter for verdict in judged if verdict.filter)
    if not judged:
        return ["Join a node to the cluster (`docker swarm join-token worker`)."]
    return [_ADVICE[name] for name in sorted(counts, key=lambda name: (-counts[name], name == "ready", name))]
