"""The index groups nodes by what filters and ranks them, so that a decision reads only those that it
takes."""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from cluster.objects import SYNC_VOLUMES, Node
from cluster.spec import Platform
from manager.constraint import expression
from manager.constraint.enforcer import available
from manager.constraint.expression import Constraint
from manager.scheduler import filters
from manager.scheduler.bitmaps import Bits, Groups, Numbers
from manager.scheduler.nodes import HostPort, NodeInfo

K = TypeVar("K")
V = TypeVar("V")
_MAX_KEYS = 64
"""Of so many keys the nodes' values are kept; then the oldest go, as users name keys as they like."""
_MAX_SERVICES = 4
"""The same for services with tasks on many nodes. Each costs something at every change of a node."""

_NO_PORTS: frozenset[HostPort] = frozenset()

Read = Callable[[Node, str], str | None]
"""Reads a node's value of a key."""


class Kind(NamedTuple):
    """A kind holds the traits that make a node fit for some tasks and not for others. Most clusters have few
    kinds."""

    available: bool
    plugins: tuple[tuple[str, str], ...]
    unencrypted: str
    devices: tuple[str, ...] | None
    platform: Platform
    has_drbd: bool
    disk_full: bool


class NodeIndex:
    """The index holds sets of nodes. A node's position in them is its place in the order of ids."""

    def __init__(self, nodes: Mapping[str, NodeInfo]) -> None:
        """Args: nodes: those of the table, which go on to change: see `update`."""
        self._nodes = nodes
        self._ids = sorted(nodes)
        self.everywhere = (1 << len(self._ids)) - 1
        """All nodes."""
        infos = [nodes[node_id] for node_id in self._ids]
        self.active = Numbers(info.active for info in infos)
        self.free_cpus = Numbers(info.free_cpus for info in infos)
        self.free_memory = Numbers(info.free_memory for info in infos)
        self.ports = Groups(frozenset(info.ports) for info in infos)
        self._described: list[Node | None] = [info.node for info in infos]
        self.kinds = Groups((_kind(info.node),) for info in infos)
        # These are made when a decision first asks for them.
        self._free_generic: dict[str, Numbers] = {}
        self._values: dict[tuple[Read, str], Groups[str | None]] = {}
        self._running: dict[str, Groups[int]] = {}

    # --- keeping it up --------------------------------------------------------------------------------

    @staticmethod
    def check(node: Node) -> None:
        """Raise now what indexing the node would raise later, where it would fail every task's decision."""
        _kind(node)

    def update(self, node_ids: Iterable[str]) -> None:
        """Index these nodes again: they are new, gone or changed, or their tasks are."""
        for node_id in node_ids:
            at = bisect_left(self._ids, node_id)
            known = self._ids[at : at + 1] == [node_id]
            info = self._nodes.get(node_id)
            if info is not None:
                if not known:
                    self._open(at, node_id)
                self._put(at, info)
            elif known:
                self._close(at)

    def _open(self, at: int, node_id: str) -> None:
        self._ids.insert(at, node_id)
        self._described.insert(at, None)
        for column in self._columns():
            column.open(at)
        self.everywhere = self.everywhere << 1 | 1

    def _close(self, at: int) -> None:
        del self._ids[at], self._described[at]
        for column in self._columns():
            column.close(at)
        self.everywhere >>= 1

    def _columns(self) -> Iterable[Numbers | Groups[Any]]:
        yield from (self.active, self.free_cpus, self.free_memory, self.ports, self.kinds)
        yield from self._free_generic.values()
        yield from self._values.values()
        yield from self._running.values()

    def _put(self, at: int, info: NodeInfo) -> None:
        self.active.put(at, info.active)
        self.free_cpus.put(at, info.free_cpus)
        self.free_memory.put(at, info.free_memory)
        self.ports.put(at, frozenset(info.ports) if info.ports else _NO_PORTS)
        for kind, free in self._free_generic.items():
            free.put(at, info.free_generic(kind))
        for service_id, running in self._running.items():
            running.put(at, (info.active_by_service.get(service_id, 0),))
        if self._described[at] is not info.node:
            self._described[at] = info.node
            self.kinds.put(at, (_kind(info.node),))
            for (read, key), values in self._values.items():
                values.put(at, (read(info.node, key),))

    # --- asking it ------------------------------------------------------------------------------------

    def at(self, position: int) -> NodeInfo:
        """Return the node at a position."""
        return self._nodes[self._ids[position]]

    def free_generic(self, kind: str) -> Numbers:
        """Return how much the nodes have left of a generic resource."""
        free = self._free_generic.get(kind)
        if free is None:
            free = Numbers(self._nodes[node_id].free_generic(kind) for node_id in self._ids)
            _keep(self._free_generic, kind, free)
        return free

    def levels(self, numbers: Mapping[str, int]) -> list[tuple[int, Bits]]:
        """Return the nodes by these numbers, which are given by node id, from the lowest on; the others have
        0."""
        if not numbers:
            return [(0, self.everywhere)]
        levels: dict[int, Bits] = {}
        rest = self.everywhere
        for node_id, number in numbers.items():
            node = 1 << bisect_left(self._ids, node_id)
            levels[number] = levels.get(number, 0) | node
            rest ^= node
        return [(0, rest), *sorted(levels.items())]

    def running(self, service_id: str) -> list[tuple[int, Bits]]:
        """Group the nodes as `levels` does, by how many tasks of a service should run there. Kept for its
        next tasks."""
        running = self._running.get(service_id)
        if running is None:
            running = Groups((self._nodes[id].active_by_service.get(service_id, 0),) for id in self._ids)
            _keep(self._running, service_id, running, _MAX_SERVICES)
        return sorted({0: 0, **dict(running.items())}.items())

    def satisfying(self, wanted: Constraint) -> Bits:
        """Return the nodes that meet a constraint."""
        if wanted.by_address:
            addresses = self._by_value(_address, wanted.key)
            return addresses.where(lambda address: wanted.matches_address(address or ""))
        values = self._by_value(_compared, wanted.key)
        same = values.having(wanted.compared)
        return same if wanted.equal else self.everywhere ^ same ^ values.having(None)

    def branches(self, key: str) -> Collection[tuple[str, Bits]]:
        """Return the nodes by their value of a spread preference's key."""
        return [(value or "", nodes) for value, nodes in self._by_value(_shown, key).items()]

    def _by_value(self, read: Read, key: str) -> Groups[str | None]:
        values = self._values.get((read, key))
        if values is None:
            values = Groups((read(self._nodes[node_id].node, key),) for node_id in self._ids)
            _keep(self._values, (read, key), values)
        return values


def _keep(columns: dict[K, V], key: K, column: V, limit: int = _MAX_KEYS) -> None:
    if len(columns) >= limit:
        del columns[next(iter(columns))]
    columns[key] = column


def _kind(node: Node) -> Kind:
    description = node.description
    unencrypted = "" if description.encryption.works else filters.unencrypted(node)
    return Kind(
        available=available(node),
        plugins=description.engine.plugins,
        unencrypted=unencrypted,
        devices=description.devices,
        platform=description.platform,
        has_drbd=SYNC_VOLUMES in description.engine.knows,
        disk_full=bool(description.disk_full),
    )


def _compared(node: Node, key: str) -> str | None:
    value = expression.attribute(node, key)
    return None if value is None else expression.comparable(key, value)


def _shown(node: Node, key: str) -> str:
    return expression.attribute(node, key) or ""


def _address(node: Node, _: str) -> str:
    return node.status.address
