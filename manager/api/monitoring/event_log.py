"""One watch of the store feeds the manager's recent events, however many clients read them.

An event describes a change of a cluster object by Docker's attributes and by its versions. `version` is the
index of the change, `version.old` that of the object's change before: who follows an object can tell whether
anything is missing.
"""

from collections.abc import Iterator, Sequence

from cluster.api.event_ring import MAX_BYTES, MAX_EVENTS, EventRing, EventsLost, LoggedEvent
from cluster.api.events import event_line
from cluster.objects import (
    Config,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    StackRemoval,
    StoreObject,
)
from cluster.objects.deployment import Fate
from cluster.objects.replicated_volume import Failover
from cluster.rbac import caller_in
from cluster.seams import SECOND, Clock
from cluster.values.stack_label import STACK
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import DRIVER
from manager.audit.volumes import missing, new_failovers, newly_acknowledged, taken_over
from manager.store import Event, Store, Watch, WatchLagged

_LOST = (
    "events were lost: they came faster than they were read, or another manager sent this one the whole "
    "state; list what you follow, and follow it again"
)
_ACTIONS = {"created": "create", "updated": "update", "deleted": "remove"}
OBSERVED = (Config, Network, Node, Secret, Service)


class EventLog(EventRing):
    """The event log holds this manager's recent events of cluster objects."""

    def __init__(self, store: Store, clock: Clock, max_events: int = MAX_EVENTS, max_bytes: int = MAX_BYTES):
        super().__init__(clock.now(), _LOST, max_events, max_bytes)
        self._store = store
        self._clock = clock
        self._watch: Watch | None = None
        self.index = store.view().index
        """Every change after this index is in positions from `end` on."""

    async def run(self) -> None:
        """Follow the store until cancelled. When the store was replaced by a snapshot, begin anew."""
        while True:
            view, watch = self._store.watch(*OBSERVED, ReplicatedVolume, StackRemoval)
            with watch:
                if self._watch is not None:
                    self.begin_anew(self._clock.now())
                self._watch = watch
                self.index = view.index
                try:
                    async for commit in watch:
                        self._take([commit])
                except WatchLagged:
                    continue

    def catch_up(self) -> None:
        """Bring the log up to what the store has applied. Raises EventsLost if events are missing."""
        if self._watch is None:
            return
        try:
            self._take(self._watch.pending())
        except WatchLagged as error:
            raise EventsLost(_LOST) from error

    def _take(self, commits: Sequence[tuple[Event, ...]]) -> None:
        for commit in commits:
            self.index = commit[-1].index
            if logged := [each for event in commit for each in _of_event(event)]:
                self.add(*logged)

    def index_before(self, position: int) -> int:
        """Return an index after which every change is at `position` or later."""
        event = self.at(position)
        return event.index - 1 if event is not None else self.index


def _of_event(event: Event) -> Iterator[LoggedEvent]:
    volume = event.object
    if isinstance(volume, StackRemoval):
        yield from _of_removal(event)
        return
    if not isinstance(volume, ReplicatedVolume):
        yield _logged(event)
        return
    for action, attributes in volume_events(event):
        yield LoggedEvent(
            kind="volume",
            action=action,
            id=volume.id,
            name=volume.id,
            labels=dict(volume.labels),
            at=event.at,
            index=event.index,
            line=event_line("volume", action, volume.id, attributes, "swarm", event.at),
        )


def _of_removal(event: Event) -> Iterator[LoggedEvent]:
    """Yield that a stack's removal begins, and each volume that it has deleted."""
    old, new = event.old if isinstance(event.old, StackRemoval) else None, event.new
    if not isinstance(new, StackRemoval):
        return

    def logged(kind: str, action: str, name: str, more: dict[str, str]) -> LoggedEvent:
        attributes = {"name": name, "version": str(event.index), **more}
        line = event_line(kind, action, name, attributes, "swarm", event.at)
        return LoggedEvent(
            kind=kind,
            action=action,
            id=name,
            name=name,
            labels={STACK: new.id},
            at=event.at,
            index=event.index,
            line=line,
        )

    if old is None or old.index != new.index:
        attributes = {"user": caller_in(new.caller).name, "volumes": str(new.volumes).lower()}
        yield logged("stack", "expire" if new.expired else "remove", new.id, attributes)
    known = set(old.remnants if old else ())
    for each in new.remnants:
        if each.fate is Fate.DELETED and each not in known:
            yield logged("volume", "destroy", each.name, {"stack": new.id, "node": each.node})


def _logged(event: Event) -> LoggedEvent:
    obj = event.object
    assert isinstance(obj, OBSERVED), "the watch names these kinds"
    attributes = described(event)
    action = _ACTIONS[event.kind]
    return LoggedEvent(
        kind=obj.kind,
        action=action,
        id=obj.id,
        name=attributes["name"],
        labels=obj.spec.labels or {},
        at=event.at,
        index=event.index,
        line=event_line(obj.kind, action, obj.id, attributes, "swarm", event.at),
    )


def described(event: Event) -> dict[str, str]:
    """Return an event's attributes."""
    attributes = {"name": _name(event.object), "version": str(event.index)}
    if event.old is not None:
        attributes["version.old"] = str(event.old.version)
    if isinstance(event.old, Service) and isinstance(event.new, Service):
        _service_changes(attributes, event.old, event.new)
    elif isinstance(event.old, Node) and isinstance(event.new, Node):
        _node_changes(attributes, event.old, event.new)
    return attributes


def volume_events(event: Event) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield the actions and attributes of a replicated volume's change; a routine copy has none."""
    old, new = event.old, event.new
    if not isinstance(old, ReplicatedVolume) or not isinstance(new, ReplicatedVolume):
        return
    common = {"name": new.id, "driver": DRIVER, "version": str(event.index)}
    if taken_over(old, new):
        hosts = {"node.old": old.hostname or old.node_id, "node.new": new.hostname or new.node_id}
        yield "failover", common | hosts | {"missing.seconds": "0.000"}
    for failover in new_failovers(old, new):
        yield "failover", common | _of_failover(failover, failover.by)
    for failover in newly_acknowledged(old, new):
        yield "acknowledge", common | _of_failover(failover, failover.acknowledged_by)


def _of_failover(failover: Failover, user: str) -> dict[str, str]:
    return {
        "node.old": failover.from_host,
        "node.new": failover.to_host,
        "missing.from": rfc3339(failover.copy_at),
        "missing.until": rfc3339(failover.at),
        "missing.seconds": f"{missing(failover) / SECOND:.3f}",
        **({"user": user} if user else {}),
    }


def _name(obj: StoreObject) -> str:
    if isinstance(obj, Node):
        return obj.spec.name or obj.description.hostname
    assert isinstance(obj, Service | Secret | Config | Network), obj.kind
    return obj.spec.name


def _changed(attributes: dict[str, str], what: str, old: str, new: str) -> None:
    if old != new:
        attributes[f"{what}.old"] = old
        attributes[f"{what}.new"] = new


def _service_changes(attributes: dict[str, str], old: Service, new: Service) -> None:
    _changed(attributes, "image", old.spec.task_template.image, new.spec.task_template.image)
    if old.spec.mode.replicated is not None and new.spec.mode.replicated is not None:
        before, after = old.spec.mode.replicated.replicas, new.spec.mode.replicated.replicas
        _changed(attributes, "replicas", str(before or 0), str(after or 0))
    was, now = old.update_status, new.update_status
    if now is not None and (was is None or was.state is not now.state):
        if was is not None:
            attributes["updatestate.old"] = was.state.value
        attributes["updatestate.new"] = now.state.value


def _node_changes(attributes: dict[str, str], old: Node, new: Node) -> None:
    _changed(attributes, "availability", old.spec.availability.value, new.spec.availability.value)
    _changed(attributes, "role", old.role.value, new.role.value)
    _changed(attributes, "state", old.status.state.value, new.status.state.value)
