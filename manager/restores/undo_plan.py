"""Plans an abort or an undo, with the lines, warnings and refusals that the user is shown. Pure."""

from collections.abc import Iterable, Iterator

import msgspec

from cluster.errors import Conflict, FailedPrecondition, InvalidArgument, NotFound
from cluster.objects import Node, Service
from cluster.objects.restore import (
    Earlier,
    FinishedRestore,
    Origin,
    Outcome,
    Restore,
    StepKind,
    Write,
    undo_command,
)
from cluster.states import NodeState
from cluster.values.quantities import span
from manager.deployments.restored.undoable import earlier_services, obstacles, releases_since, writes_of
from manager.planning.comparison import listed
from manager.restores.undoing import record_back_to, undoing, why_no_origin
from manager.store import View
from manager.store.tables import stack_of


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The plan for aborting an unfinished restore or undoing a finished one, with the text to show the user.

    `restore` is the record of a new restore that puts the earlier state back, or None if that is impossible.
    For an undo, `id` identifies the finished restore, so that the later request to carry out the plan undoes
    that same restore.
    """

    restore: Restore | None
    id: str = ""
    lines: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    """The names of removed services that the undo will not bring back."""


def abort_plan(view: View, restore: Restore, now: int) -> Plan:
    """Return the plan for aborting an unfinished restore, with warnings about what cannot be put back."""
    if restore.origin is None:
        return Plan(restore=None, warnings=(f"nothing can be put back: {why_no_origin(restore)}",))
    back = undoing(view, restore, now)
    lost = (
        f"volume {step.name} can't be put back, because its node {step.host} was removed from the cluster"
        for step in back.steps
        if step.is_given_up
    )
    loaded = _loaded_dumps(view, restore.origin, restore.dumps)
    return Plan(
        restore=back,
        warnings=(*lost, *loaded, *_unreachable_data_warnings(view, back.returns_to or restore.origin)),
    )


def undo_plan(view: View, name: str, now: int) -> Plan:
    """Return the plan for undoing a finished restore.

    `name` is the restore's ID, a stack's name for that stack's last restore, or "" for the last restore.
    Raises FailedPrecondition if the state before that restore is no longer available. Also raises Conflict,
    InvalidArgument and NotFound.
    """
    if (cluster := view.cluster()) is not None and cluster.restore is not None:
        raise Conflict(f"{cluster.restore.title} is not finished: {cluster.restore.next_step}")
    finished = _restore_to_undo(view, name, now)
    origin = finished.origin
    if reasons := list(obstacles(view, origin)):
        raise FailedPrecondition(f"{finished.action} can't be undone: {'; '.join(reasons)}")
    restore = record_back_to(view, finished.subject, origin, now, keep=True)
    stacks = [step.name for step in restore.steps if step.kind is StepKind.SPECS and step.name]
    lines = [
        f"undoing {_described(finished, now)}",
        *(_volume_line(view, origin, write) for write in writes_of(view, origin)),
        *_left_in_place(view, origin),
        *(line for each in stacks for line in _service_lines(view, each, origin)),
        f"these services will be stopped meanwhile: {listed(sorted(restore.held)) or 'none'}",
    ]
    deployed = sorted(
        each for each in _stacks(view, finished) - {*stacks} if releases_since(view, each, origin)
    )
    warnings = (
        "whatever was written since then leaves the volumes. It is set aside, and undoing this undo "
        "brings it back",
        *(
            f"stack {each} was deployed since then and keeps that release, but the data lacks its migrations"
            for each in deployed
        ),
        *_loaded_dumps(view, origin, finished.dumps),
        *_unreachable_data_warnings(view, origin),
    )
    removed = _absent_after_undo(view, origin, stacks)
    return Plan(restore=restore, id=finished.id, lines=tuple(lines), warnings=warnings, removed=removed)


def _absent_after_undo(view: View, origin: Origin, stacks: Iterable[str]) -> tuple[str, ...]:
    """Return the names of the restore's services that will not exist after the undo, to tell the user.

    Normally these are only the services that are already removed, and that the undo does not bring back. The
    undo itself removes the services that were created since the restore began. Those are included only if the
    undo leaves none of the restore's services.
    """
    earlier = {name: each for stack in stacks for name, each in earlier_services(view, stack, origin).items()}
    after = {name: view.by_name(Service, name) for name in origin.services} | earlier
    absent = sorted(name for name, each in after.items() if each is None)
    return tuple(name for name in absent if name not in earlier or len(absent) == len(after))


def _restore_to_undo(view: View, name: str, now: int) -> FinishedRestore:
    """Return the finished restore with the ID `name`, or the last restore of the stack `name`.

    An empty name means the last restore, and raises InvalidArgument if that is ambiguous because several
    stacks have restores to undo. Raises NotFound if nothing matches. Raises Conflict if the match is itself
    an undo and was not named by its ID, so that repeating the command does not undo the undo.
    """
    latest_first = cluster.undoable_restores[::-1] if (cluster := view.cluster()) else ()
    named = [each for each in latest_first if each.id == name]
    named += (each for each in latest_first if name in _stacks(view, each))
    owners = {owner for each in latest_first for owner in _stacks(view, each) or [each.subject]}
    if named or (not name and (len(owners) == 1 or len(latest_first) == 1)):
        meant = (named or latest_first)[0]
        if meant.outcome is Outcome.UNDONE and meant.id != name:  # a repeated command must not flip the data
            raise Conflict(
                f"{meant.title} was already undone {span(max(0, now - meant.ended_at))} ago, so nothing was "
                f"changed. To bring back the data that the undo replaced, run "
                f"`{undo_command(meant.origin.stamp)}`"
            )
        return meant
    choices = "".join(
        f"\n  `{undo_command(each.origin.stamp)}` undoes {_described(each, now)}"
        for each in latest_first
        if not any(obstacles(view, each.origin))
    )
    advice = f"These can be undone:{choices}" if choices else "None can be undone"
    if latest_first and not name:
        raise InvalidArgument(f"the last restores are of several stacks, so name one. {advice}")
    raise NotFound(
        f"the cluster has no record of a finished restore{f' with the ID or stack {name}' * bool(name)}"
        ". A record ends when it is undone, or when a later restore replaces the same data. `shoal volume ls "
        f"--set-aside` lists the copies that are left. {advice}"
    )


def _described(finished: FinishedRestore, now: int) -> str:
    return f"{finished.action}, which ended {span(max(0, now - finished.ended_at))} ago"


def _stacks(view: View, finished: FinishedRestore) -> set[str]:
    services = filter(None, (view.by_name(Service, name) for name in finished.origin.services))
    kind, _, name = finished.subject.partition(" ")
    return {*finished.origin.stacks, *map(stack_of, services), name if kind == "stack" else ""} - {""}


def _loaded_dumps(view: View, origin: Origin, names: Iterable[str]) -> Iterator[str]:
    written = {write.volume for write in origin.writes}
    for name in names:
        service = view.by_name(Service, name)
        if written.isdisjoint(each.source for each in (service.spec.task_template.mounts if service else ())):
            yield f"the dump of {name} may have been loaded into volumes that were empty, and is not removed"


def _left_in_place(view: View, origin: Origin) -> Iterator[str]:
    """Yield a line for the user about each restored volume that has since moved to another node.

    The undo does not overwrite the data on the new node, but keeps that data there as a set-aside copy.
    """
    places = {(e.volume, e.node_id) for e in origin.writes} | {(e.source, e.node_id) for e in origin.claims}
    for name in sorted({write.volume for write in writes_of(view, origin) if write.node_id}):
        hosts = {e.hostname for e in view.claims_on(name) if e.node_id and (name, e.node_id) not in places}
        if hosts:
            yield f"the present data of volume {name} is kept on {listed(sorted(hosts))}, as a set-aside copy"


def _unreachable_data_warnings(view: View, origin: Origin) -> list[str]:
    """Return a warning for each service that will be unable to reach its volume after the abort or undo.

    The service is tied again to the node that it used before the restore. So it has to wait if that node is
    down or removed, or already lacked the data before the restore.
    """
    written, warnings = {write.volume for write in origin.writes}, []
    for claim in (each for each in origin.claims if each.source in written and each.node_id):
        node = view.get(Node, claim.node_id)
        if claim.id in origin.refused or node is None or node.status.state is NodeState.DOWN:
            warnings.append(
                f"service {claim.service_name} will wait for its volume {claim.source} on {claim.hostname} "
                f"again. See `shoal service explain {claim.service_name}`"
            )
    return list(dict.fromkeys(warnings))


def _volume_line(view: View, origin: Origin, write: Write) -> str:
    node = view.get(Node, write.node_id)
    where = f" on {node.display_name}" if node else ""
    if write.earlier is not Earlier.NOTHING:
        return f"volume {write.volume}{where} gets its earlier data back"
    homes = {e.hostname for e in origin.claims if e.source == write.volume and e.node_id != write.node_id}
    if node is not None and homes - {""}:
        return f"volume {write.volume}{where} gives way to the one on {listed(sorted(homes - {''}))}"
    return f"volume {write.volume}{where} had no data before, and will have none"


def _service_lines(view: View, stack: str, origin: Origin) -> Iterator[str]:
    for name, earlier in earlier_services(view, stack, origin).items():
        present = view.by_name(Service, name)
        if earlier is None:
            yield from [f"service {name} did not exist, and will be removed"] if present else ()
        elif present is None or present.spec != earlier.spec:
            yield f"service {name} gets its earlier definition back, with {earlier.spec.task_template.image}"
