"""A plan's outcome says which tasks of each service start, stop, move, stay, or fit nowhere."""

from collections.abc import Iterator, Sequence
from itertools import count, islice

import msgspec

from cluster.extensions.http import routed_names
from cluster.extensions.registry import changed_options
from cluster.objects import Network, Node, Service, Task
from cluster.quotas.measures import bounds
from cluster.spec.differences import differences
from cluster.spec.effective import update_config
from cluster.spec.stored_form import with_defaults
from cluster.states import TaskState
from cluster.values.stack_label import IMAGE
from manager.admission.data_loss import Level
from manager.images.problems import unavailable
from manager.orchestrator.jobs.job import is_job, never_ran
from manager.planning.comparison import compared
from manager.planning.existing_data import existing_data
from manager.planning.proposal import Applied, Refused
from manager.planning.simulation import Simulation
from manager.planning.volumes import doubtful_binds, left_over, not_shared, planned_losses, unknown
from manager.rbac.quotas import quotas
from manager.rbac.stack_use import counts_in, stack_use
from manager.store import View
from manager.store.tables import stack_of
from manager.task_versions import dirty


class _Answer(msgspec.Struct, kw_only=True, rename="pascal"):
    """The structs of an outcome are sent as JSON with Pascal-case names."""


class Place(_Answer):
    """A place is a task's slot (0 in a global service), its node's name, and its id if it exists."""

    slot: int = 0
    node: str = ""
    task: str = ""


class Move(_Answer):
    """A move is a task that would be replaced by one on another node."""

    slot: int
    task: str
    source: str
    target: str


class Misfit(_Answer):
    """A misfit is a task that would find no node. `instead` is a task that keeps its slot meanwhile."""

    slot: int
    reason: str
    instead: str = ""
    waits: bool = False
    """The task waits for its service's dependencies, not for a node."""


class ServiceOutcome(_Answer):
    """A service's outcome says what would happen to its tasks."""

    name: str
    action: str
    changes: list[str] = []
    """The new spec differs in these fields, as `TaskTemplate.ContainerSpec.Image`."""
    options: list[str] = []
    """The labels that differ include these options of Shoal's."""
    starts: list[Place] = []
    stops: list[Place] = []
    replaced: list[Place] = []
    moves: list[Move] = []
    unplaced: list[Misfit] = []
    finishing: list[Place] = []
    """These tasks of a job have begun, and would run to their end."""
    kept: int = 0
    outdated: int = 0
    """So many of the kept tasks would have the old spec, as the update would wait."""
    canary: str = ""
    """The version on trial would have this share of the tasks, until it is promoted."""
    order: str = ""
    """The update's order is stop-first or start-first."""
    parallelism: int = 0
    hosts: list[str] = []
    """These host names and paths would be newly routed to the service."""
    runs: bool = False
    """The service is a job, and would be executed."""
    variables: dict[str, list[str]] = {}
    """These variables would be added, changed, emptied or removed."""


class ObjectOutcome(_Answer):
    """An object's outcome says what would happen to a network, secret or config."""

    kind: str
    name: str
    action: str


class QuotaOutcome(msgspec.Struct, kw_only=True, rename="pascal"):
    """A quota's outcome has its bounds and what would be left of each, below 0 where it would be exceeded.

    `refused` says that the change itself raises the use above a bound.
    """

    stack: str
    bounds: dict[str, int]
    left: dict[str, int]
    refused: bool


class Line(_Answer):
    """A line is a sentence of a plan with its topic: what happens to the `service`, that it `stays` as it
    is, that `nothing` would change, or `other`."""

    text: str
    topic: str = "other"
    service: str = ""


class Outcome(_Answer):
    """An outcome says what a change would do. `complete` is False if the simulation ran out of time."""

    services: list[ServiceOutcome]
    objects: list[ObjectOutcome]
    complete: bool
    empty_volumes: list[Refused] = []
    """These services would start on an empty volume in place of their data."""
    unreached_volumes: list[Refused] = []
    """These services would get a new mount that keeps them away from a volume's data."""
    unknown_volumes: list[str] = []
    """No node reports these volumes: they are new, empty, or a file server's."""
    preempted: int = 0
    """So many tasks of a lower priority would be preempted."""
    warnings: list[str] = []
    stack_warnings: list[str] = []
    """The list of the stack's addresses would have these warnings afterwards."""
    quotas: list[QuotaOutcome] = []
    sentences: list[str] = []
    lines: list[Line] = []
    """These are the sentences again, for programs that pick some."""


def outcome(before: View, simulation: Simulation, applied: Applied) -> Outcome:
    """Compare the state before with the simulated one after."""
    outcomes = [_service(before, simulation, id, action) for id, action in applied.services.items()]
    proposed = (simulation.view.get(Service, id) or before.get(Service, id) for id in applied.services)
    stacks = {stack_of(each) for each in proposed if each is not None}
    others = [
        _service(before, simulation, service.id, "keep")
        for service in simulation.view.all(Service)
        if service.id not in applied.services and _was_placed(before, simulation.view, service)
        if "" in stacks or not stacks or stack_of(service) in stacks
    ]
    objects = [ObjectOutcome(kind=kind, name=name, action=action) for kind, name, action in applied.objects]
    services = sorted(outcomes, key=lambda service: service.name) + others
    had = applied.with_moves or before
    losses = planned_losses(had, simulation.view, applied.services, applied.left_out or (), applied.vacant)
    refused = Level.UNREACHED if applied.left_out is None else Level.DEPLOY
    return Outcome(
        services=services,
        objects=objects,
        complete=simulation.settled,
        preempted=len(simulation.preempted),
        empty_volumes=[each for level, each in losses if level is Level.EMPTY],
        unreached_volumes=[each for level, each in losses if refused <= level < Level.EMPTY],
        unknown_volumes=unknown(before, simulation.view, applied.services),
        warnings=[
            *applied.warnings,
            *(each.message for level, each in losses if level < refused),
            *unavailable(simulation.view, applied.services),
            *existing_data(before, simulation.view, applied.services),
            *left_over(before, simulation.view, applied.services),
            *not_shared(simulation.view, applied.services),
            *doubtful_binds(before, simulation.view, applied.services, applied.checked_paths),
        ],
        quotas=list(quota_outcomes(before, simulation.view, applied)),
    )


def _was_placed(before: View, after: View, service: Service) -> bool:
    """Whether a task that waited for a node has found one. One just made for a restart has not waited."""
    for task in after.tasks_of_service(service.id):
        old = before.get(Task, task.id)
        restarts = old is not None and old.desired_state is TaskState.READY and not old.status.error
        if old is not None and not old.node_id and task.node_id and not restarts:
            return True
    return False


def _service(before: View, simulation: Simulation, id: str, action: str) -> ServiceOutcome:
    after = simulation.view
    old, new = before.get(Service, id), after.get(Service, id)
    present = new or old
    assert present is not None
    result = ServiceOutcome(name=present.spec.name, action=action)
    if old is not None and new is not None and action == "update":
        result.changes = _changes(old, new)
        result.variables = _variables(old, new)
        result.options = changed_options(old.spec.labels, new.spec.labels)
        config = update_config(new.spec.update_config)
        result.order, result.parallelism = config.order, config.parallelism
    if new is not None:
        result.canary = new.rollout.share if new.rollout is not None and new.last_good is not None else ""
        known = routed_names(old.spec) if old is not None else ()
        result.hosts = [name for name in routed_names(new.spec) if name not in known]
    had, has = _slots(before, id), _slots(after, id)
    for key in sorted({*had, *has}):
        _slot(result, key[0], had.get(key, []), has.get(key, []), simulation)
    result.unplaced += _deferred(simulation, id, result.unplaced)
    if new is not None and is_job(new):
        result.starts += _done(before, after, id)
        result.runs = not never_ran(new) and (old is None or old.job_status != new.job_status)
    return result


def _changes(old: Service, new: Service) -> list[str]:
    """Return the fields that differ. The label that repeats a stack's image is no change beside the image."""
    paths = {each.path for each in differences(with_defaults(old.spec), with_defaults(new.spec))}
    labels = {key for key, _ in (old.spec.labels or {}).items() ^ (new.spec.labels or {}).items()}
    if labels == {IMAGE} and "TaskTemplate.ContainerSpec.Image" in paths:
        paths.discard("Labels")
    return sorted(paths)


def _variables(old: Service, new: Service) -> dict[str, list[str]]:
    names: dict[str, list[str]] = {}
    for change in compared(old.spec.task_template, new.spec.task_template):
        if change.field == "environment" and change.key:
            names.setdefault(change.how, []).append(change.key)
    return names


def _deferred(simulation: Simulation, id: str, unplaced: Sequence[Misfit]) -> list[Misfit]:
    """Return the slots that would get no task yet: they wait for the same as the last one that is made."""
    if not unplaced or not (deferred := simulation.deferred.get(id)):
        return []
    taken = {slot for slot, _ in _slots(simulation.view, id)}
    free = islice((slot for slot in count(1) if slot not in taken), deferred)
    return [Misfit(slot=slot, reason=unplaced[-1].reason, waits=unplaced[-1].waits) for slot in free]


def _slots(view: View, id: str) -> dict[tuple[int, str], list[Task]]:
    """Tasks that should run and have not ended, by slot (or node)."""
    by_slot: dict[tuple[int, str], list[Task]] = {}
    for task in view.tasks_of_service(id):
        if not task.desired_state.stops and not task.status.state.terminal:
            by_slot.setdefault(task.slot_key, []).append(task)
    return by_slot


def _slot(
    result: ServiceOutcome, slot: int, had: Sequence[Task], has: Sequence[Task], simulation: Simulation
) -> None:
    """What happens in one slot. A new task on the node of one that goes replaces it, on another it moves."""
    placed = {
        task.id: task for task in has if task.node_id and not task.held and task.id not in simulation.reasons
    }
    held = {task.id: task for task in had if task.node_id and task.status.state >= TaskState.ASSIGNED}
    kept = [id for id in held if id in placed]
    gone = [task for id, task in held.items() if id not in placed]
    for task in [each for each in gone if _completes(simulation.view, each)]:
        gone.remove(task)
        result.finishing.append(Place(slot=slot, node=_name(simulation.view, task.node_id), task=task.id))
    result.kept += len(kept)
    result.outdated += sum(_outdated(simulation.view, placed[id]) for id in kept)
    for task in has:
        if task.id not in placed:
            reason = simulation.reasons.get(task.id) or task.status.error or "it waits for its turn"
            instead = kept[0] if kept else ""
            result.unplaced.append(Misfit(slot=slot, reason=reason, instead=instead, waits=task.held))
    for task in placed.values():
        if task.id in held:
            continue
        node = _name(simulation.view, task.node_id)
        old = next((t for t in gone if t.node_id == task.node_id), None) or next(iter(gone), None)
        if old is None:
            result.starts.append(Place(slot=slot, node=node))
            continue
        gone.remove(old)
        if old.node_id == task.node_id:
            result.replaced.append(Place(slot=slot, node=node, task=old.id))
        else:
            source = _name(simulation.view, old.node_id)
            result.moves.append(Move(slot=slot, task=old.id, source=source, target=node))
    for task in gone:
        result.stops.append(Place(slot=slot, node=_name(simulation.view, task.node_id), task=task.id))


def _completes(after: View, task: Task) -> bool:
    ended = after.get(Task, task.id)
    return ended is not None and ended.status.state is TaskState.COMPLETE


def _outdated(view: View, task: Task) -> bool:
    service = view.get(Service, task.service_id)
    return service is not None and dirty(service, task, view.get(Node, task.node_id))


def _done(before: View, after: View, id: str) -> list[Place]:
    """Tasks of a job that the simulation has run to their end."""
    return [
        Place(slot=task.slot, node=_name(after, task.node_id))
        for task in after.tasks_of_service(id)
        if before.get(Task, task.id) is None and task.status.state.terminal and not task.desired_state.stops
    ]


def _name(view: View, node_id: str) -> str:
    node = view.get(Node, node_id) if node_id else None
    return node.display_name if node is not None else node_id


def quota_outcomes(before: View, after: View, applied: Applied) -> Iterator[QuotaOutcome]:
    """Yield the outcome of each quota whose stack has a service or network in the change."""
    services = (after.get(Service, id) or before.get(Service, id) for id in applied.services)
    networks = (after.by_name(Network, name) for kind, name, _ in applied.objects if kind == Network.kind)
    stacks = {stack_of(obj) for obj in (*services, *networks) if obj is not None}
    for quota in quotas(after):
        if any(counts_in(after, quota, each) for each in stacks) and (bounded := dict(bounds(quota))):
            old, new = stack_use(before, quota), stack_use(after, quota)
            yield QuotaOutcome(
                stack=quota.stack,
                bounds={measure.key: bound for measure, bound in bounded.items()},
                left={measure.key: bound - new[measure] for measure, bound in bounded.items()},
                refused=any(new[measure] > max(bound, old[measure]) for measure, bound in bounded.items()),
            )
