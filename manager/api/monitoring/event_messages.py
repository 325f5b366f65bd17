"""An event describes a change of a cluster object by Docker's attributes and by its versions.

`version` is the index of the change, `version.old` that of the object's change before: who follows an object
can tell whether anything is missing.
"""

from collections.abc import Iterator

from cluster.objects import Config, Network, Node, Secret, Service, StoreObject
from cluster.objects.replicated_volume import Failover, ReplicatedVolume
from cluster.seams import SECOND
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import DRIVER
from manager.audit.volumes import missing, new_failovers, newly_acknowledged, taken_over
from manager.store import Event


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
