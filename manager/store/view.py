"""Defines the immutable view of the cluster's state that every decision is made from.

The hottest readers have a `type: ignore` for a `cast`, which would cost as much as the look-up.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import TypeVar, cast

from cluster.objects import (
    AuditRecord,
    Cluster,
    DataClaim,
    Deployment,
    DeploymentStep,
    Node,
    Service,
    StoreObject,
    Task,
)
from cluster.objects.data_claim import slot_name
from manager.store.persistent import PersistentMap
from manager.store.service_keys import in_stack
from manager.store.tables import (
    ACTIVE,
    CLAIM,
    CONDITION,
    CONTENT,
    KINDS,
    MANAGER,
    NAME,
    NODE,
    ONE_OFF,
    OWNER,
    REFERENCE,
    REMOVED,
    SERVICE,
    VERSION,
    Table,
    name_key,
)

T = TypeVar("T", bound=StoreObject)
_A_SERVICE = 2


class View:
    """A view is the state at one Raft index. It never changes, and taking one is O(1)."""

    __slots__ = ("_tables", "downtimes", "index")

    def __init__(self, index: int, tables: Mapping[str, Table], downtimes: Mapping[str, int] = {}) -> None:
        self.index = index
        self.downtimes = downtimes
        """In a view that is read for users: the ns for which this manager has seen nodes down, by id."""
        self._tables = tables

    @classmethod
    def empty(cls) -> "View":
        """Return the state before the first write."""
        return cls(0, {kind: Table.empty(kind) for kind in KINDS})

    def at(self, index: int) -> "View":
        """Return the same state at a later index, after an entry that changed nothing."""
        return View(index, self._tables)

    def with_downtimes(self, downtimes: Mapping[str, int]) -> "View":
        """Return the same state with `downtimes`, from which messages count the failover delays down."""
        return View(self.index, self._tables, downtimes) if downtimes else self

    def table(self, kind: str) -> Table:
        """Return the table of one kind of object; this is for the store's own parts."""
        return self._tables[kind]

    def get(self, cls: type[T], id: str) -> T | None:
        """Return the object with this id, or None."""
        return self._tables[cls.kind].objects.get(id)  # type: ignore[return-value]

    def all(self, cls: type[T]) -> Iterable[T]:
        """Return all objects of a kind, in creation order."""
        return self.table(cls.kind).objects.values()  # type: ignore[return-value]

    def by_id(self, cls: type[T]) -> PersistentMap[str, T]:
        """Return all objects of a kind by id, in creation order, without copying."""
        return cast("PersistentMap[str, T]", self.table(cls.kind).objects)

    def count(self, cls: type[T]) -> int:
        """Return how many objects of a kind exist."""
        return len(self._tables[cls.kind].objects)

    @property
    def effort(self) -> int:
        """Return the size, for `Turns.compute`, of work that may read all of the state."""
        others = sum(len(self.table(kind).objects) for kind in KINDS)
        return _A_SERVICE * self.count(Service) + others // 2

    def by_name(self, cls: type[T], name: str) -> T | None:
        """Return the service, network, secret, config, volume or cluster of that name (any case), or None.

        Other kinds have no unique name: TypeError.
        """
        if NAME not in self.table(cls.kind).indexes:
            raise TypeError(f"a {cls.kind} has no unique name")
        return next(iter(self._indexed(cls, NAME, name_key(name))), None)

    def by_prefix(self, cls: type[T], prefix: str) -> list[T]:
        """Return the objects whose id starts with `prefix`, in creation order; there may be several."""
        objects = self.table(cls.kind).objects
        return [cast(T, obj) for id, obj in objects.items() if id.startswith(prefix)]

    def managers(self) -> Sequence[Node]:
        """Return the nodes that are managers, in the order in which they became such."""
        return self._indexed(Node, MANAGER, MANAGER)

    def nodes_with(self, key: str) -> Sequence[Node]:
        """Return the nodes with a key of `node_keys`, the oldest first."""
        return sorted(self._indexed(Node, CONDITION, key), key=attrgetter("created_at"))

    def has_node_with(self, key: str) -> bool:
        """Return whether any node has a key of `node_keys`."""
        return key in self.table(Node.kind).indexes[CONDITION]

    def updating_services(self) -> Sequence[Service]:
        """Return the services whose update or rollback is under way."""
        return self._indexed(Service, ACTIVE, ACTIVE)

    def records_with_content(self) -> Sequence[AuditRecord]:
        """Return the audit records that keep an object's content, the oldest first."""
        return self._indexed(AuditRecord, CONTENT, CONTENT)

    def removal_of(self, payload_id: str) -> AuditRecord | None:
        """Return the audit record of a secret's or config's removal, while the log has it."""
        records = self._indexed(AuditRecord, REMOVED, payload_id)
        return records[-1] if records else None

    def tasks_of_service(self, service_id: str) -> Sequence[Task]:
        """Return the service's tasks, ended ones too, in creation order."""
        return self._indexed(Task, SERVICE, service_id)

    def one_offs(self) -> Sequence[Task]:
        """Return the tasks of `shoal run`, which are not among their services' tasks."""
        return self._indexed(Task, SERVICE, ONE_OFF)

    def pulls_for(self, step_id: str) -> Sequence[Task]:
        """Return the tasks that get the image of a deployment's step onto nodes."""
        # A service that a rollback has made anew has its step's id.
        return [task for task in self._indexed(Task, SERVICE, step_id) if task.pulls_for]

    def count_of_service(self, service_id: str) -> int:
        """Return how many tasks the service has, ended ones too."""
        return len(self.table(Task.kind).ids(SERVICE, service_id))

    def tasks_on_node(self, node_id: str) -> Sequence[Task]:
        """Return the tasks assigned to the node, ended ones too, in the order of their assignment."""
        return self._indexed(Task, NODE, node_id)

    def services_using(self, reference: str) -> Sequence[Service]:
        """Return the services that name this network (by id or name), secret id, config id or `mount_key`."""
        return self._indexed(Service, REFERENCE, reference)

    def of_stack(self, cls: type[T], stack: str) -> Sequence[T]:
        """Return a stack's services, networks or tasks. Tasks of no stack are not found under ""."""
        return self._indexed(cls, OWNER, stack)

    def has_in_stack(self, cls: type[T], stack: str) -> bool:
        """Return whether `of_stack` would find anything."""
        return stack in self.table(cls.kind).indexes[OWNER]

    def stacks(self) -> Iterable[str]:
        """Return the stacks that have services; "" stands for none."""
        return iter(self.table(Service.kind).indexes[OWNER])

    def old_versions(self, cls: type[T], name: str) -> Sequence[T]:
        """Return the old versions of the secret or config of this name."""
        return self._indexed(cls, VERSION, name)

    def services_with(self, key: str, apart_from: Collection[str] = ()) -> Iterator[Service]:
        """Return the services with a key of `service_keys`, as they are asked for; without those of the
        stacks `apart_from`."""
        table = self.table(Service.kind)
        ids, own = table.ids(CLAIM, key), [table.ids(CLAIM, in_stack(key, each)) for each in {*apart_from}]
        if len(ids) == sum(map(len, own)):
            return iter(())
        return filter(None, (self.get(Service, id) for id in ids if not any(id in each for each in own)))

    def each_service_using(self, reference: str) -> Iterator[Service]:
        """Return what `services_using` does, as they are asked for."""
        return filter(
            None, (self.get(Service, id) for id in self.table(Service.kind).ids(REFERENCE, reference))
        )

    def tasks_using(self, reference: str) -> Sequence[Task]:
        """Return the tasks that use this network, secret, config or volume, ended ones too."""
        return self._indexed(Task, REFERENCE, reference)

    def deployments_of(self, stack: str) -> Sequence[Deployment]:
        """Return a stack's deployments."""
        return self._indexed(Deployment, OWNER, stack)

    def active_deployments(self) -> Sequence[Deployment]:
        """Return the deployments that have not ended."""
        return self._indexed(Deployment, ACTIVE, ACTIVE)

    def steps_of(self, deployment_id: str) -> Sequence[DeploymentStep]:
        """Return a deployment's steps, in their order."""
        return sorted(self._indexed(DeploymentStep, OWNER, deployment_id), key=lambda step: step.position)

    def steps_about(self, service_name: str) -> Sequence[DeploymentStep]:
        """Return the steps of all releases that are about a service."""
        return self._indexed(DeploymentStep, SERVICE, service_name)

    def is_held(self, id: str) -> bool:
        """Return whether a deployment keeps this image, or version of a secret or config, for a way back."""
        return len(self.table(DeploymentStep.kind).ids(REFERENCE, id)) > 0

    def claims_on(self, source: str) -> Sequence[DataClaim]:
        """Return the claims on a volume's name or a folder's path, whatever their nodes."""
        return self._indexed(DataClaim, REFERENCE, source)

    def claims_of(self, service_name: str, slot: int | None = None) -> Sequence[DataClaim]:
        """Return the claims of a service or of one slot, also of a service that was removed."""
        if slot is None:
            return self._indexed(DataClaim, SERVICE, service_name)
        return self._indexed(DataClaim, OWNER, slot_name(service_name, slot))

    def nodes_with_mark(self, source: str) -> Sequence[Node]:
        """Return the nodes that have reported a mark for a volume's name or a folder's path."""
        return self._indexed(Node, REFERENCE, source)

    def claims_at(self, node_id: str) -> Sequence[DataClaim]:
        """Return the claims whose data is on a node."""
        return self._indexed(DataClaim, NODE, node_id)

    def cluster(self) -> Cluster | None:
        """Return the cluster's settings; None before `swarm init`."""
        return self.table(Cluster.kind).cluster  # type: ignore[return-value]

    def _indexed(self, cls: type[T], index: str, key: str) -> list[T]:
        table = self.table(cls.kind)
        ids = table.indexes[index].get(key)
        return [] if ids is None else list(map(table.objects.get, ids))  # type: ignore[arg-type]
