"""One watch of the store feeds the manager's recent events, however many clients read them."""

from collections.abc import Iterator, Sequence

from cluster.api.event_ring import MAX_BYTES, MAX_EVENTS, EventRing, EventsLost, LoggedEvent
from cluster.api.events import event_line
from cluster.objects import Config, Network, Node, ReplicatedVolume, Secret, Service
from cluster.seams import Clock
from manager.api.monitoring.event_messages import described, volume_events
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
            view, watch = self._store.watch(*OBSERVED, ReplicatedVolume)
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
