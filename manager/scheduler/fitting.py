"""Applies the filters of `manager.scheduler.filters` to all nodes at once."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from manager.scheduler import filters
from manager.scheduler.bitmaps import Bits, positions
from manager.scheduler.filters import Requirements
from manager.scheduler.index import NodeIndex

Levels = Sequence[tuple[int, Bits]]
"""Nodes by how many tasks of the service run on them."""


class Fitting(NamedTuple):
    """A fitting holds the suitable nodes, how many others each filter refused first, and why some can't
    encrypt."""

    nodes: Bits
    refusals: dict[int, int]
    errors: frozenset[str]


def fitting(index: NodeIndex, needs: Requirements, running: Levels) -> Fitting:
    """Return which nodes take a task with these requirements."""
    left = index.everywhere
    refusals: dict[int, int] = {}
    errors: frozenset[str] = frozenset()
    for filter, fit in _FILTERS:
        passed = fit(index, needs, running, left)
        if passed is not left and (refused := left ^ passed):
            refusals[filter] = refused.bit_count()
            if filter == filters.ENCRYPTION:
                errors = frozenset(kind.unencrypted for kind, nodes in index.kinds.items() if nodes & refused)
        left = passed
    return Fitting(left, refusals, errors)


def _ready(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    return among & index.kinds.where(lambda kind: kind.available)


def _resources(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    if needs.nano_cpus:
        among = index.free_cpus.at_least(needs.nano_cpus, among)
    if needs.memory_bytes:
        among = index.free_memory.at_least(needs.memory_bytes, among)
    for kind, amount in needs.generic.items():
        if amount:
            among = index.free_generic(kind).at_least(amount, among)
    if needs.named:
        for at in positions(among):
            if not filters.names_free(index.at(at), needs.named):
                among ^= 1 << at
    return among


def _plugins(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    if not needs.plugins:
        return among
    return among & index.kinds.where(lambda kind: filters.plugins_present(kind.plugins, needs.plugins))


def _encryption(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    return among & index.kinds.where(lambda kind: not kind.unencrypted) if needs.encryption else among


def _devices(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    if not (needs.options.device or needs.options.gpus):
        return among
    return among & index.kinds.where(lambda kind: not needs.options.lacking(kind.devices))


def _constraints(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    for wanted in needs.constraints:
        among &= index.satisfying(wanted)
    return among


def _platform(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    if not needs.platforms:
        return among
    return among & index.kinds.where(lambda kind: filters.runs(kind.platform, needs.platforms))


def _host_ports(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    for port in needs.ports:
        among ^= among & index.ports.having(port)
    return among


def _max_replicas(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    for tasks, nodes in running if needs.max_replicas else ():
        if tasks >= needs.max_replicas:
            among ^= among & nodes
    return among


def _volumes(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    for at in positions(among) if needs.volumes is not None else ():
        if needs.volumes is not None and needs.volumes.on(index.at(at).node) is None:
            among ^= 1 << at
    return among


def _drbd(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    return among & index.kinds.where(lambda kind: kind.has_drbd) if needs.sync_volumes else among


def _disk(index: NodeIndex, needs: Requirements, running: Levels, among: Bits) -> Bits:
    """A full node is left out even if it ran the task before: it is the last resort, which `decide` tries."""
    return among & index.kinds.where(lambda kind: not kind.disk_full)


_FILTERS: Sequence[tuple[int, Callable[[NodeIndex, Requirements, Levels, Bits], Bits]]] = (
    (filters.READY, _ready),
    (filters.RESOURCES, _resources),
    (filters.PLUGINS, _plugins),
    (filters.ENCRYPTION, _encryption),
    (filters.DEVICES, _devices),
    (filters.CONSTRAINTS, _constraints),
    (filters.PLATFORM, _platform),
    (filters.HOST_PORTS, _host_ports),
    (filters.MAX_REPLICAS, _max_replicas),
    (filters.VOLUMES, _volumes),
    (filters.DRBD, _drbd),
    (filters.DISK, _disk),
)
"""In the order in which they refuse."""
