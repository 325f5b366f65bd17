"""The store has one table for each kind of object, with the indexes that readers need."""

from collections.abc import Callable, Generator, Iterable, Mapping
from operator import attrgetter
from typing import Any, NamedTuple

from cluster.objects import (
    AnyObject,
    AuditRecord,
    Cluster,
    ClusterImage,
    Config,
    DataClaim,
    DataMove,
    Deployment,
    DeploymentStep,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    StackExpiry,
    StackRemoval,
    StoreObject,
    Task,
    Variables,
    Volume,
)
from cluster.objects.data_claim import slot_name
from cluster.objects.deployment import is_final_check
from cluster.quotas.measures import Measure
from cluster.quotas.stored import VERSION_OF, WEIGHTLESS, same_weight, weight
from cluster.spec import NetworkAttachmentConfig, TaskSpec
from cluster.values.stack_label import STACK
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import mount_key
from manager.store.node_keys import condition_keys
from manager.store.persistent import ABSENT, PersistentMap
from manager.store.service_keys import claim_keys, previous_key

KINDS: dict[str, type[AnyObject]] = {
    cls.kind: cls
    for cls in (
        *(Cluster, Node, Network, Secret, Config, Service, Task),
        *(AuditRecord, Volume, ReplicatedVolume, ClusterImage, Deployment, DeploymentStep),
        *(Variables, DataClaim, DataMove, StackExpiry, StackRemoval, Stack),
    )
}

NAME = "name"
SERVICE = "service"
NODE = "node"
REFERENCE = "reference"
MANAGER = "manager"
CONTENT = "content"
REMOVED = "removed"
OWNER = "owner"
ACTIVE = "active"
CLAIM = "claim"
VERSION = "version"
CONDITION = "condition"
ONE_OFF = "one-off"
"""One-offs have this key in the index of services, so that no service counts them among its tasks."""

Index = PersistentMap[str, PersistentMap[str, bool]]
Sums = PersistentMap[tuple[str, Measure], int]
"""These are the weights of each stack's objects; those of steps are summed by their deployment's id."""
_BUILD_STEP = 1000
_LABELLED = (Service, Network, Secret, Config, Volume)
_NO_IDS: PersistentMap[str, bool] = PersistentMap()


def name_of(obj: StoreObject) -> str:
    """Return the name that the user gave an object, or "" for objects that have none."""
    spec = getattr(obj, "spec", None)
    return str(getattr(spec, "name", ""))


def name_key(name: str) -> str:
    """Return a name's index key: names are unique and found without regard to case, as in SwarmKit."""
    return name.lower()


def references(spec: TaskSpec, networks: Iterable[NetworkAttachmentConfig] = ()) -> set[str]:
    """Return the networks (ids or names, as the spec has them), secrets and configs that a task spec uses."""
    ids = {network.target for network in (spec.networks or networks)}
    if spec.container_spec is not None:
        ids.update(reference.secret_id for reference in spec.container_spec.secrets or ())
        ids.update(reference.config_id for reference in spec.container_spec.configs or ())
    ids.discard("")
    return ids


def _names(obj: Any) -> Iterable[str]:
    return (name_key(name_of(obj)),)


def _removed_payload(record: AuditRecord) -> Iterable[str]:
    is_payload = record.object_kind in (Secret.kind, Config.kind)
    return (record.object_id,) if is_payload and record.action == "remove" else ()


def _service_references(service: Service) -> Iterable[str]:
    keys: set[str] = set()
    for spec in (service.spec, service.last_good.spec) if service.last_good else (service.spec,):
        keys |= references(spec.task_template, spec.networks or ())
        for mount in spec.task_template.mounts:
            if mount.source:
                keys.add(mount_key(mount))
    return keys


def _service_claims(service: Service) -> Iterable[str]:
    before = service.previous_spec
    named = references(before.task_template, before.networks or ()) if before else ()
    return claim_keys(service).union(map(previous_key, named))


def _claiming(service: Service) -> object:
    """Return what `_service_claims` follow from; addresses are no part of that."""
    ports = service.endpoint.ports if service.endpoint else ()
    specs = service.spec, service.last_good, service.previous_spec
    return specs, ports, bool(service.registry_auth), service.stand_ins


def _updating(service: Service) -> Iterable[str]:
    return (ACTIVE,) if service.updating else ()


def _newest_name(payload: Secret | Config) -> Iterable[str]:
    return filter(None, [(payload.spec.labels or {}).get(VERSION_OF)])


def _task_service(task: Task) -> Iterable[str]:
    if task.one_off is not None:
        return (ONE_OFF,)
    return (owner,) if (owner := task.service_id or task.pulls_for) else ()


def _task_stack(task: Task) -> Iterable[str]:
    return (stack,) if (stack := task.service_labels.get(STACK)) else ()


def _task_references(task: Task) -> Iterable[str]:
    used = {attachment.network_id for attachment in task.networks}
    return references(task.spec) | used | {volume.volume_id for volume in task.volumes}


class _Keys(NamedTuple):
    """An index: under which keys an object is found, and the part of it that these follow from."""

    of: Callable[[Any], Iterable[str]]
    part: Callable[[Any], object]


_BY_NAME = {NAME: _Keys(_names, attrgetter("spec.name"))}
_BY_STACK = {OWNER: _Keys(lambda obj: (stack_of(obj),), attrgetter("spec.labels"))}
_OF_PAYLOADS = {**_BY_NAME, VERSION: _Keys(_newest_name, attrgetter("spec.labels"))}
_KEYS: dict[str, dict[str, _Keys]] = {
    Service.kind: {
        **_BY_NAME,
        **_BY_STACK,
        REFERENCE: _Keys(_service_references, attrgetter("spec", "last_good")),
        CLAIM: _Keys(_service_claims, _claiming),
        ACTIVE: _Keys(_updating, attrgetter("update_status")),
    },
    Network.kind: {**_BY_NAME, **_BY_STACK},
    Secret.kind: _OF_PAYLOADS,
    Config.kind: _OF_PAYLOADS,
    Volume.kind: _BY_NAME,
    Cluster.kind: _BY_NAME,
    Node.kind: {
        MANAGER: _Keys(
            lambda node: (MANAGER,) if node.manager_status is not None else (), attrgetter("manager_status")
        ),
        REFERENCE: _Keys(lambda node: holdings(node).marks, lambda node: holdings(node).marks),
        CONDITION: _Keys(condition_keys, attrgetter("description", "status.state", "role", "spec.role")),
    },
    AuditRecord.kind: {
        CONTENT: _Keys(lambda record: (CONTENT,) if record.content else (), attrgetter("content")),
        REMOVED: _Keys(_removed_payload, attrgetter("object_id")),
    },
    Deployment.kind: {
        OWNER: _Keys(lambda each: (each.stack,), attrgetter("stack")),
        ACTIVE: _Keys(lambda each: (ACTIVE,) if each.status.active else (), attrgetter("status")),
    },
    DeploymentStep.kind: {
        OWNER: _Keys(lambda step: (step.deployment_id,), attrgetter("deployment_id")),
        REFERENCE: _Keys(attrgetter("holds"), attrgetter("holds")),
        SERVICE: _Keys(
            lambda step: (
                (step.name,) if step.object_kind == Service.kind and not is_final_check(step.stack) else ()
            ),
            attrgetter("name"),
        ),
    },
    DataClaim.kind: {
        REFERENCE: _Keys(lambda claim: (claim.source,), attrgetter("source")),
        SERVICE: _Keys(lambda claim: (claim.service_name,), attrgetter("service_name")),
        OWNER: _Keys(lambda claim: (slot_name(claim.service_name, claim.slot),), attrgetter("id")),
        NODE: _Keys(lambda claim: (claim.node_id,), attrgetter("node_id")),
    },
    Task.kind: {
        SERVICE: _Keys(_task_service, attrgetter("service_id")),
        NODE: _Keys(lambda task: (task.node_id,) if task.node_id else (), attrgetter("node_id")),
        REFERENCE: _Keys(_task_references, attrgetter("spec", "networks", "volumes")),
        OWNER: _Keys(_task_stack, attrgetter("service_labels")),
    },
}


class Table:
    """An immutable table holds the objects of one kind by id, in creation order, and their indexes."""

    __slots__ = ("cluster", "indexes", "kind", "memo", "objects", "sums")

    def __init__(
        self,
        kind: str,
        objects: PersistentMap[str, StoreObject],
        indexes: Mapping[str, Index],
        sums: Sums | None = None,
        memo: object = None,
    ) -> None:
        self.kind = kind
        self.objects = objects
        self.cluster = next(objects.values(), None) if kind == Cluster.kind else None
        """This is the one object in the table of the cluster's settings. Nearly all readers ask for it."""
        self.indexes = indexes
        self.sums: Sums = PersistentMap() if sums is None else sums
        self.memo = memo
        """A reader has left this here, or at an earlier version, so as to count only what has changed."""

    @classmethod
    def empty(cls, kind: str) -> "Table":
        """Return a table without objects."""
        return cls(kind, PersistentMap(), {name: PersistentMap() for name in _KEYS.get(kind, {})})

    def ids(self, index: str, key: str) -> PersistentMap[str, bool]:
        """Return the ids of the objects with this key, in the order in which they got it."""
        ids = self.indexes[index].get(key)
        return _NO_IDS if ids is None else ids

    def with_changes(self, changes: Mapping[str, StoreObject | None]) -> "Table":
        """Return a table in which each id has its new object, or is removed if that is None."""
        moved: dict[str, dict[str, dict[str, Any]]] = {}  # by index, key and id
        written: dict[str, Any] = {}
        more: dict[tuple[str, Measure], int] = {}
        indexed, weighed = _KEYS.get(self.kind, {}).items(), self.kind not in WEIGHTLESS
        for id, new in changes.items():
            old, written[id] = self.objects.get(id), ABSENT if new is None else new
            for name, (keys, part) in indexed:
                if old is None or new is None:
                    gone, come = () if old is None else keys(old), () if new is None else keys(new)
                elif part(old) == part(new):
                    continue
                else:
                    before, after = set(keys(old)), set(keys(new))
                    gone, come = before - after, after - before
                for key in gone:
                    moved.setdefault(name, {}).setdefault(key, {})[id] = ABSENT
                for key in come:
                    moved.setdefault(name, {}).setdefault(key, {})[id] = True
            if weighed and not (old and new and same_weight(old, new)):
                _weigh(more, old, -1)
                _weigh(more, new, 1)
        indexes, sums = self.indexes, self.sums
        if moved:
            indexes = {**indexes, **{name: _reindexed(indexes[name], ids) for name, ids in moved.items()}}
        if more:
            sums = sums.with_changes({key: (sums.get(key) or 0) + add or ABSENT for key, add in more.items()})
        return Table(self.kind, self.objects.with_changes(written), indexes, sums, self.memo)


def _weigh(sums: dict[tuple[str, Measure], int], obj: StoreObject | None, sign: int) -> None:
    if obj is not None and (weights := weight(obj)):
        owner = obj.deployment_id if isinstance(obj, DeploymentStep) else stack_of(obj)
        for measure, amount in weights.items():
            key = owner, measure
            sums[key] = sums.get(key, 0) + sign * amount


class TableBuilder:
    """The builder creates a table of many objects in steps, for a state that is read from a snapshot."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._objects: dict[str, StoreObject] = {}
        self._sums: dict[tuple[str, Measure], int] = {}
        self._indexes: dict[str, dict[str, dict[str, bool]]] = {name: {} for name in _KEYS.get(kind, {})}

    def add(self, objects: Iterable[StoreObject]) -> None:
        """Add objects in creation order, each id once."""
        for obj in objects:
            self._objects[obj.id] = obj
            _weigh(self._sums, obj, 1)
            for name, keys in _KEYS.get(self._kind, {}).items():
                index = self._indexes[name]
                for key in set(keys.of(obj)):
                    index.setdefault(key, {})[obj.id] = True

    def build(self) -> Generator[None, None, Table]:
        """Build and return the table, yielding between steps."""
        indexes: dict[str, Index] = {}
        for name, index in self._indexes.items():
            made: dict[str, PersistentMap[str, bool]] = {}
            for number, (key, ids) in enumerate(index.items()):
                made[key] = PersistentMap(ids)
                if number % _BUILD_STEP == 0:
                    yield
            indexes[name] = PersistentMap(made)
        return Table(self._kind, PersistentMap(self._objects), indexes, PersistentMap(self._sums))


def _reindexed(index: Index, moved: Mapping[str, dict[str, Any]]) -> Index:
    changes: dict[str, Any] = {}
    for key, ids in moved.items():
        changes[key] = (index.get(key) or _NO_IDS).with_changes(ids) or ABSENT
    return index.with_changes(changes)


def stack_of(obj: StoreObject) -> str:
    """Return the stack to which an object belongs, or "" for none."""
    if isinstance(obj, Task):
        return obj.service_labels.get(STACK, "")
    if isinstance(obj, _LABELLED):
        return (obj.spec.labels or {}).get(STACK, "")
    if isinstance(obj, Variables | ClusterImage | Deployment | DeploymentStep | DataClaim | DataMove):
        return obj.stack
    return obj.id if isinstance(obj, Stack | StackExpiry | StackRemoval) else ""
