"""The allocator numbers networks, and gives nodes, services and tasks their addresses and ports."""

import logging
from collections.abc import Callable, Collection, Iterable
from functools import partial

from cluster.objects import Cluster, Network, Node, Service, StoreObject, Task
from cluster.seams import MILLISECOND, Clock, Random, system_random
from manager.allocator import networks
from manager.allocator.claims import Allocations
from manager.allocator.plan import Key, Plan, to_allocate
from manager.controller.loop import ControlLoop, Restart, subject_of
from manager.controller.retries import Write
from manager.store import Event, Store, Transaction, View

log = logging.getLogger("shoal.allocator")

GATHER = 10 * MILLISECOND
"""From one write to the next that is for services alone: those of a stack are created one after the other."""


class Allocator(ControlLoop):
    """The allocator runs on the leader. What can't be allocated waits, with the reason in its tasks' status,
    until something becomes free or a network or service changes."""

    name = "allocator"
    watches = (Cluster, Network, Node, Service, Task)

    def __init__(
        self,
        store: Store,
        clock: Clock,
        random: Random | None = None,
        *,
        ipv6: bool = True,
        gather: int = GATHER,
    ) -> None:
        """Args: ipv6: whether the ingress network of a new cluster has IPv6 beside IPv4."""
        super().__init__(store, clock)
        self._random = random or system_random()
        self._ipv6 = ipv6
        self._state = Allocations(clock)
        self._todo: dict[Key, None] = {}
        self._blocked: dict[Key, str] = {}
        self._deferred: set[Key] = set()
        self._logged: dict[Key, str] = {}
        """Why things wait, as the log has it. Many may wait for long, and are tried again and again."""
        self._released = 0
        self._gathering = gather
        self._wrote = -gather
        self._cooldown_end: int | None = None

    async def start(self, view: View) -> None:
        """Read what is allocated, and queue all that may need something."""
        read = partial(Allocations.of, view, self.clock, self.reading)
        self._state = await self.store.turns.compute(read, view.count(Task))
        self._released = self._state.released
        self._blocked = {}
        self._todo = {(cls, obj.id): None for cls in (Network, Node, Service) for obj in view.all(cls)}
        self._todo |= {(Task, task.id): None for task in view.all(Task) if to_allocate(task)}

    async def reconcile(self) -> int | None:
        """Allocate for all that is queued. What is blocked is tried again when an address has cooled down."""
        if self._cooldown_end is not None and self.clock.monotonic() >= self._cooldown_end:
            self._again(*self._blocked)
        rest = self._wrote + self._gathering - self.clock.monotonic()
        if rest > 0 and self._todo and all(cls is Service for cls, _ in self._todo):
            await self.clock.sleep(rest)  # each write is a sync: let more services come
            self.take(self.watch.pending())
        await self._tick()
        self._cooldown_end = self._state.cooldown.next_end() if self._blocked else None
        return self._cooldown_end

    def retry(self, subject: str) -> None:
        """Queue the object; for a service, also its tasks."""
        view = self.store.view()
        self._again(*((cls, subject) for cls in (Network, Node, Service) if view.get(cls, subject)))
        self._again(*((Task, task.id) for task in view.tasks_of_service(subject) if to_allocate(task)))

    # --- what happened --------------------------------------------------------------------------------

    def note(self, event: Event) -> None:
        """Update what is allocated, and queue what the event concerns."""
        obj, key = event.object, (type(event.object), event.object.id)
        if event.new is None:
            self._state.drop(obj)
            self._blocked.pop(key, None)
            self._todo.pop(key, None)
        else:
            self._state.put(obj)
        match obj:
            case Cluster() if _pools(event.old) != _pools(event.new):
                self._again(*self._blocked)
            case Network():
                self._note_network(obj)
            case Service() if event.new is not None:
                if not isinstance(event.old, Service) or _asked(event.old) != _asked(obj):
                    self._again(key)
            case Task() if event.new is not None and to_allocate(obj) and key not in self._blocked:
                self._todo[key] = None
            case Node() if event.new is not None and (event.old is None or _waits(obj)):
                self._again(key)
        if self._state.released != self._released:
            self._released = self._state.released
            self._again(*self._blocked, *sorted(self._deferred, key=lambda key: key[1]))
            self._deferred.clear()

    def _note_network(self, network: Network) -> None:
        self._again((Network, network.id), *self._blocked)
        if network.spec.ingress:
            view = self.store.view()
            self._again(*((Node, node.id) for node in view.all(Node)))
            self._again(*((Service, service.id) for service in view.all(Service)))

    def _again(self, *keys: Key) -> None:
        for key in keys:
            self._blocked.pop(key, None)
            self._todo[key] = None
            if key[0] is Service:  # its tasks wait for the same reason
                for blocked in [other for other in self._blocked if other[0] is Task]:
                    del self._blocked[blocked]
                    self._todo[blocked] = None

    # --- what to do -----------------------------------------------------------------------------------

    async def _tick(self) -> None:
        view = self.store.view()
        if view.cluster() is None:
            return
        if await self._create_first_networks(view):
            return  # to go on from a view that has them
        todo, self._todo = self._todo, {}
        if not todo:
            return
        plan = Plan(view, self._state, self._blocked, self.clock.now())

        writes = await self.store.turns.compute(partial(self._allocate, plan, todo), len(todo))
        self._deferred.update(plan.deferred)
        for (cls, id), reason in self._blocked.items():
            if self._logged.get((cls, id)) != reason:
                log.warning("allocation waits", extra={"kind": cls.kind, "id": id, "reason": reason})
        self._logged = dict(self._blocked)
        if writes:
            await self.store.batch(self.retries.guarded(writes))
            self._wrote = self.clock.monotonic()
            if any(self.retries.backing_off(subject) for subject, _ in writes):
                raise Restart  # the writes after a failed one built on it, and were skipped

    def _allocate(self, plan: Plan, todo: Collection[Key]) -> list[tuple[str, Write]]:
        """Fill the plan object by object, and return its writes with their subjects."""
        writes: list[tuple[str, Write]] = []
        steps: dict[type[StoreObject], Callable[[Iterable[str]], None]] = {
            Network: plan.allocate_networks,
            Node: plan.allocate_nodes,
            Service: plan.allocate_services,
            Task: plan.allocate_tasks,
        }
        for kind, allocate in steps.items():
            for obj in filter(None, (plan.view.get(cls, id) for cls, id in todo if cls is kind)):
                if not self.retries.backing_off(subject := subject_of(obj)):
                    with self.retries.isolated(subject):
                        allocate((obj.id,))
                    writes += [(subject, write) for write in plan.writes[len(writes) :]]
        return writes

    async def _create_first_networks(self, view: View) -> bool:
        """Whether the networks of a new cluster had to be created. An ingress network that the user removed
        later stays removed."""
        if any(network.predefined for network in view.all(Network)):
            return False
        first = networks.first_networks(self._random, ipv6=self._ipv6)

        def create(transaction: Transaction) -> None:
            for network in first:
                if transaction.by_name(Network, network.spec.name) is None:
                    transaction.create(network)

        await self.store.update_retrying(create)
        return True


def _asked(service: Service) -> tuple[object, ...]:
    """Return what a service's ports and addresses follow from."""
    return service.spec, service.last_good


def _pools(cluster: StoreObject | None) -> tuple[object, ...]:
    """Where networks get their subnets from."""
    return (cluster.default_address_pool, cluster.subnet_size) if isinstance(cluster, Cluster) else ()


def _waits(node: Node) -> bool:
    """Whether containers of the node wait for their addresses."""
    return any(not each.address and not each.error for each in node.containers)
