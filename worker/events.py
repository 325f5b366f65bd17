"""Records the node's container, image, volume and network events for GET /events."""

from collections.abc import Mapping, Sequence

from cluster.api.event_ring import MAX_BYTES, MAX_EVENTS, EventRing, LoggedEvent
from cluster.api.events import event_line
from cluster.seams import SECOND, Clock
from worker.model.container import ContainerConfig, ContainerState, MountKind

_LOST = "events were lost: they came faster than they were read; list what you follow, and follow it again"
SCOPE = "local"


class EngineEvents(EventRing):
    """A ring buffer holds this node's recent events."""

    def __init__(self, clock: Clock, max_events: int = MAX_EVENTS, max_bytes: int = MAX_BYTES) -> None:
        super().__init__(clock.now(), _LOST, max_events, max_bytes)
        self._clock = clock
        self.listeners = 0
        """This many event streams are open."""

    def tell(self, kind: str, action: str, id: str, attributes: Mapping[str, str]) -> None:
        """Publish an event for the object with this id. `attributes` may hold its `name` and labels."""
        now = self._clock.now()
        told = dict(attributes)
        self.add(
            LoggedEvent(
                kind=kind,
                action=action,
                id=id,
                name=told.get("name", ""),
                labels=told,
                at=now,
                index=0,
                line=_line(kind, action, id, told, now),
            )
        )

    def container(self, action: str, config: ContainerConfig, extra: Mapping[str, str] | None = None) -> None:
        """Publish a container event (`exec_create: CMD`, `kill`, …), with `extra` as more attributes."""
        named = {"image": config.image_name, "name": config.name}
        self.tell("container", action, config.id, {**config.labels, **named, **(extra or {})})

    def container_changed(
        self, config: ContainerConfig, old: ContainerState | None, new: ContainerState | None
    ) -> None:
        """Publish the events of a container's state change; None means that it does not exist."""
        for action, extra in transitions(old, new):
            if action == "start":
                self._mounts("mount", config)
            self.container(action, config, extra)
            if action == "die":
                self._mounts("unmount", config)

    def _mounts(self, action: str, config: ContainerConfig) -> None:
        for mount in config.mounts:
            if mount.kind is not MountKind.VOLUME:
                continue
            told = {"container": config.id, "driver": mount.driver or "local"}
            if action == "mount":
                told |= {
                    "destination": mount.target,
                    "propagation": mount.propagation,
                    "read/write": str(not mount.read_only).lower(),
                }
            self.tell("volume", action, mount.volume_name, told)


def command_line(argv: Sequence[str]) -> str:
    """Format a command as dockerd's events do: the program, a space, its arguments."""
    program, *arguments = argv
    return f"{program} {' '.join(arguments)}"


def transitions(old: ContainerState | None, new: ContainerState | None) -> list[tuple[str, dict[str, str]]]:
    """Return Docker's events for a container's state change, in order, each with its attributes."""
    if new is None:
        return [("destroy", {})]
    if old is None:
        return [("create", {})]
    events: list[tuple[str, dict[str, str]]] = []
    if new.running and (not old.running or old.started_at != new.started_at):
        events.append(("start", {}))
    elif old.running and not new.running:
        if new.oom_killed:
            events.append(("oom", {}))
        lasted = max(0, new.finished_at - new.started_at) // SECOND
        events.append(("die", {"exitCode": str(new.exit_code), "execDuration": str(lasted)}))
    elif old.running and old.status is not new.status:
        events.append(("pause" if new.status.value == "paused" else "unpause", {}))
    if new.running and old.running and new.health.status is not old.health.status:
        events.append((f"health_status: {new.health.status.value}", {}))
    return events


def _line(kind: str, action: str, id: str, attributes: dict[str, str], at: int) -> bytes:
    """Old clients read `status`, `id` and `from` of containers and images beside the newer fields."""
    legacy: dict[str, str] = {}
    if kind in ("container", "image"):
        legacy = {"status": action, "id": id}
        if kind == "container":
            legacy["from"] = attributes.get("image", "")
    return event_line(kind, action, id, attributes, SCOPE, at, legacy)
