"""Where tasks go, decided by a look at every node: what the scheduler's index must come to, too."""

import heapq
from collections import Counter
from collections.abc import Sequence

from cluster.errors import InvalidArgument
from cluster.objects import Task
from cluster.spec import DiscreteResource, GenericResource, NamedResource
from manager.constraint import expression
from manager.scheduler import Decision, NodeTable, Placement, filters
from manager.scheduler.filters import Requirements
from manager.scheduler.nodes import NodeInfo

FAULTY = 5


def decide(table: NodeTable, group: Sequence[Task], failures: Counter[str]) -> Decision:
    """Place tasks of one service and spec version. `failures`: how many of them failed lately, by node."""
    if not group:
        return Decision(())
    first = group[0]
    try:
        needs = Requirements.of(first, table.drivers, table.encrypted)
    except InvalidArgument as error:
        return Decision((), tuple(group), f"no suitable node ({error})")
    placement = first.spec.placement
    preferences = (placement.preferences if placement else None) or ()
    keys = [preference.spread.spread_descriptor for preference in preferences if preference.spread]
    tree = _Branch()
    refusals: Counter[int] = Counter()
    troubles: set[str] = set()
    faulty = 0
    for info in table:
        refused = filters.refusal(info, needs)
        values = [expression.attribute(info.node, key) or "" for key in keys]
        if refused is not None:
            refusals[refused] += 1
            if refused == filters.ENCRYPTION:
                troubles.add(filters.unencrypted(info.node))
            tree.count(values, info.active_by_service[first.service_id])
            continue
        failed = failures[info.node.id]
        faulty += failed >= FAULTY
        tree.add(values, _Candidate(info, needs, failed if failed >= FAULTY else 0))
    fitted = f"{len(table) - refusals.total()} of {len(table)} nodes were suitable"
    if faulty:
        fitted += f", and nodes where the service's tasks keep failing ({faulty}) were ranked last"
    placements: list[Placement] = []
    for task in group:
        candidate = tree.take(refusals)
        if candidate is None:
            unplaced = tuple(group[len(placements) :])
            return Decision(tuple(placements), unplaced, filters.explain(refusals, troubles), refusals)
        order = "the node with the fewest tasks of the service is preferred"
        if keys:
            node = candidate.info.node
            has = ", ".join(f"{key}={expression.attribute(node, key) or '(not set)'}" for key in keys)
            order = f"spread over {', '.join(keys)}, then {order}; this node has {has}"
        reason = f"{fitted}; {order}; this node already ran {candidate.service_tasks - 1}"
        placements.append(Placement(task, candidate.info.node.id, candidate.claim(), reason))
    return Decision(tuple(placements))


class _Candidate:
    """A suitable node, with what this decision has put on it so far."""

    def __init__(self, info: NodeInfo, needs: Requirements, failures: int) -> None:
        self.info = info
        self.needs = needs
        self.placed = 0
        self.failures = failures
        self.taken: set[tuple[str, str]] = set()

    @property
    def service_tasks(self) -> int:
        """Tasks of the service on the node."""
        return self.info.active_by_service[self.needs.service_id] + self.placed

    @property
    def rank(self) -> tuple[int, int, int, str]:
        """The lower, the better."""
        return self.failures, self.service_tasks, self.info.active + self.placed, self.info.node.id

    def claim(self) -> tuple[GenericResource, ...]:
        """One task's generic resources: those asked for by name, then the first that are free."""
        claimed: list[GenericResource] = []
        for kind, amount in sorted(self.needs.generic.items()):
            names = [name for name in self.info.free_names(kind) if (kind, name) not in self.taken]
            if not names:
                discrete = DiscreteResource(kind=kind, value=amount)
                claimed.append(GenericResource(discrete_resource_spec=discrete))
                continue
            names.sort(key=lambda name: (kind, name) not in self.needs.named)
            for name in names[:amount]:
                self.taken.add((kind, name))
                named = NamedResource(kind=kind, value=name)
                claimed.append(GenericResource(named_resource_spec=named))
        return tuple(claimed)


class _Branch:
    """A node of the preference tree."""

    def __init__(self) -> None:
        self.tasks = 0
        self.branches: dict[str, _Branch] = {}
        self.heap: list[tuple[tuple[int, int, int, str], _Candidate]] = []

    def count(self, values: Sequence[str], tasks: int) -> None:
        """A node that takes no more tasks still weighs in its branch."""
        self.tasks += tasks
        if values:
            self.branches.setdefault(values[0], _Branch()).count(values[1:], tasks)

    def add(self, values: Sequence[str], candidate: _Candidate) -> None:
        """Put a candidate under its label values."""
        self.tasks += candidate.service_tasks
        if values:
            self.branches.setdefault(values[0], _Branch()).add(values[1:], candidate)
        else:
            heapq.heappush(self.heap, (candidate.rank, candidate))

    def take(self, refusals: Counter[int]) -> _Candidate | None:
        """The node for the next task, from the branch that has fewest; None when none has room."""
        for value, branch in sorted(self.branches.items(), key=lambda item: (item[1].tasks, item[0])):
            candidate = branch.take(refusals)
            if candidate is not None:
                self.tasks += 1
                return candidate
            del self.branches[value]
        while self.heap:
            candidate = self.heap[0][1]
            refused = filters.refusal(candidate.info, candidate.needs, candidate.placed)
            if refused is None:
                candidate.placed += 1
                self.tasks += 1
                heapq.heapreplace(self.heap, (candidate.rank, candidate))
                return candidate
            heapq.heappop(self.heap)
            refusals[refused] += 1
        return None
