"""These pure functions of a view decide what becomes of a cluster volume.

A volume is made, then published to each node that has a task with it: first the driver's controller hands
it to the node, then the node mounts it. When the last of these tasks has ended there, both are taken back in
turn. What a driver is about to be asked stands in the state before, so the next leader goes on from there.
"""

from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.objects import CSIDriver, Node, Publication, PublishState, Secret, Task, Volume
from cluster.protocol.csi import Outcome, Verb
from cluster.states import NodeState, TaskState
from manager.store import View


class Todo(NamedTuple):
    """A todo is one call that a driver has to make. `node_id`: the node that the volume goes to, or
    leaves."""

    verb: Verb
    node_id: str = ""


def using(task: Task) -> bool:
    """Return whether the task holds its volumes: from when it got its node until it has ended."""
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def advanced(view: View, volume: Volume) -> Volume:
    """Return the volume with its publications as they should come to be next."""
    tasks = view.tasks_using(volume.id)
    wanted = {task.node_id: None for task in tasks if using(task)}
    places = [_leaving(view, volume, each, wanted) for each in volume.publications]
    there = {each.node_id for each in places}
    for node_id in wanted:
        node = view.get(Node, node_id)
        driver = node.description.csi_driver(volume.spec.driver) if node is not None else None
        if node_id in there or driver is None or volume.info is None or volume.pending_delete:
            continue
        if volume.spec.access.one_node and places:
            break  # it has to leave the other node first
        places.append(Publication(node_id=node_id, driver_node=driver.node_id))
    places = [each for each in places if not _taken_over(each, places)]
    return volume if tuple(places) == volume.publications else replace(volume, publications=tuple(places))


def _leaving(view: View, volume: Volume, place: Publication, wanted: Mapping[str, None]) -> Publication:
    if place.node_id not in wanted:
        if place.state is PublishState.PENDING:
            return replace(place, state=PublishState.LEAVING, error="")
        if place.state is PublishState.PUBLISHED:
            place = replace(place, state=PublishState.LEAVING_NODE, error="")
    if place.state is PublishState.LEAVING_NODE and _lost(view, volume, place.node_id):
        return replace(place, state=PublishState.LEAVING, error="")
    return place


def _taken_over(place: Publication, places: Iterable[Publication]) -> bool:
    """Whether the volume leaves a node whose host has it under another id: the host has joined anew. To its
    driver the two are one node, so the volume is taken back only when the last of them is done with it."""
    staying = (each.driver_node for each in places if each.state is not PublishState.LEAVING)
    return place.state is PublishState.LEAVING and place.driver_node in staying


def _lost(view: View, volume: Volume, node_id: str) -> bool:
    """Whether a node will not take the volume off itself any more: it was removed, or down for a day."""
    node = view.get(Node, node_id)
    if node is None:
        return True
    orphaned = any(
        task.node_id == node_id and task.status.state is TaskState.ORPHANED
        for task in view.tasks_using(volume.id)
    )
    return node.status.state is NodeState.DOWN and orphaned


def todo(volume: Volume) -> Iterator[Todo]:
    """Yield what drivers have to do now, in order."""
    if volume.info is None:
        if volume.asked or not volume.pending_delete:
            yield Todo(Verb.CREATE)  # also before it is removed: only so its id is known
        return
    for place in volume.publications:
        match place.state:
            case PublishState.PENDING:
                yield Todo(Verb.PUBLISH, place.node_id)
            case PublishState.LEAVING_NODE:
                yield Todo(Verb.RELEASE, place.node_id)
            case PublishState.LEAVING if not _taken_over(place, volume.publications):
                yield Todo(Verb.UNPUBLISH, place.node_id)
    if volume.pending_delete and not volume.publications:
        yield Todo(Verb.DELETE)


def done(volume: Volume, what: Todo, outcome: Outcome) -> Volume | None:
    """Return the volume after a driver has answered; None: it is no more."""
    if what.verb is Verb.CREATE:
        if outcome.error:
            gone = outcome.refused and volume.pending_delete
            asked = volume.asked and not outcome.refused
            return None if gone else replace(volume, asked=asked, error=outcome.error)
        return replace(volume, info=outcome.info, error="")
    if what.verb is Verb.DELETE:
        return replace(volume, error=outcome.error) if outcome.error else None
    places = (_answered(each, what, outcome) for each in volume.publications)
    return replace(volume, publications=tuple(each for each in places if each is not None))


_EXPECTED = {
    Verb.PUBLISH: PublishState.PENDING,
    Verb.RELEASE: PublishState.LEAVING_NODE,
    Verb.UNPUBLISH: PublishState.LEAVING,
}


def _answered(place: Publication, what: Todo, outcome: Outcome) -> Publication | None:
    if place.node_id != what.node_id or place.state is not _EXPECTED[what.verb]:
        return place  # another, or it was decided otherwise meanwhile
    if outcome.error:
        return replace(place, error=outcome.error)
    match what.verb:
        case Verb.PUBLISH:
            return replace(place, state=PublishState.PUBLISHED, context=outcome.context, error="")
        case Verb.RELEASE:
            return replace(place, state=PublishState.LEAVING, error="")
    return None


def askable(view: View, volume: Volume, what: Todo) -> list[str]:
    """Return the nodes whose driver can make a call, the best first.

    The one that made the volume is asked before others. A new volume is made where it is to be reachable.
    """
    if what.verb is Verb.RELEASE:
        return [what.node_id]
    having = {
        node.id: driver
        for node in view.all(Node)
        if node.status.state is NodeState.READY
        and (driver := node.description.csi_driver(volume.spec.driver)) is not None
    }
    controls = any(driver.controls for driver in having.values())
    able = [node_id for node_id, driver in having.items() if driver.controls or not controls]
    return sorted(able, key=lambda id: (id != volume.made_by, _distance(volume, having[id]), id))


def _distance(volume: Volume, driver: CSIDriver) -> int:
    """0 for a node in the place that is preferred most."""
    asked = volume.spec.cluster.accessibility_requirements
    places = [*(asked.preferred or ()), *(asked.requisite or ())] if asked else []
    for number, place in enumerate(places):
        if driver.within(place.segments or {}):
            return number
    return len(places)


def secrets_of(view: View, volume: Volume) -> dict[str, str]:
    """Return the secrets that are passed to the volume's driver. Raises FailedPrecondition."""
    secrets = {}
    for each in volume.spec.cluster.secrets or ():
        secret = view.get(Secret, each.secret) or view.by_name(Secret, each.secret)
        if secret is None:
            raise FailedPrecondition(f"secret {each.secret} of volume {volume.spec.name} is gone")
        try:
            secrets[each.key] = b64decode(secret.spec.data).decode()
        except ValueError:
            raise FailedPrecondition(
                f"secret {secret.spec.name} of volume {volume.spec.name} is no text: drivers take UTF-8"
            ) from None
    return secrets
