"""A plan's outcome is put into sentences here."""

from collections import Counter
from collections.abc import Sequence

from cluster.quotas.measures import MEASURES
from manager.planning.comparison import listed, printable
from manager.planning.outcome import Line, Misfit, Outcome, Place, QuotaOutcome, ServiceOutcome

_SHOWN = 5
_ENV = "TaskTemplate.ContainerSpec.Env"


def sentences(outcome: Outcome) -> list[str]:
    """Describe an outcome object by object, or say that nothing would change."""
    return [line.text for line in plan_lines(outcome)]


def plan_lines(outcome: Outcome) -> list[Line]:
    """Return an outcome's sentences with their topics."""
    lines = [Line(text=_object(o.kind, o.name, o.action)) for o in outcome.objects]
    for service in outcome.services:
        topic = "stays" if _stays(service) else "service"
        lines += (Line(text=text, topic=topic, service=service.name) for text in _service(service))
    if all(map(_stays, outcome.services)) and not lines:
        lines = [Line(text="Nothing would change.", topic="nothing")]
    rest = []
    if outcome.preempted:
        rest.append(f"{_tasks(outcome.preempted)} of a lower priority would be stopped to make room.")
    if not outcome.complete:
        rest.append(
            "The simulation reached its limit before the change was complete, so this plan is partial."
        )
    rest += map(_quota, outcome.quotas)
    empty = (each.message for each in (*outcome.empty_volumes, *outcome.unreached_volumes))
    return lines + [Line(text=text) for text in rest + warning_sentences([*empty, *outcome.warnings])]


def warning_sentences(warnings: Sequence[str]) -> list[str]:
    """Return each warning as a sentence of a plan."""
    return [f"Warning: {text}{'' if text.endswith(('.', '?')) else '.'}" for text in dict.fromkeys(warnings)]


def _quota(quota: QuotaOutcome) -> str:
    amounts = [
        (each, quota.left[each.key], quota.bounds[each.key]) for each in MEASURES if each.key in quota.left
    ]
    over = [
        f"{each.noun} {each.text(bound - left)} of {each.text(bound)}"
        for each, left, bound in amounts
        if left < 0
    ]
    if not over:
        rest = (f"{each.noun} {each.text(left)} of {each.text(bound)}" for each, left, bound in amounts)
        return f"Remaining quota of stack {quota.stack} after this change: {', '.join(rest)}."
    verdict = "exceed its quota, so this would be refused" if quota.refused else "stay over its quota"
    return f"Stack {quota.stack} would {verdict}: {', '.join(over)}."


def _object(kind: str, name: str, action: str) -> str:
    if action == "create":
        return f"{kind.capitalize()} {name} would be created."
    return f"{kind.capitalize()} {name} would get {action}."


def _stays(service: ServiceOutcome) -> bool:
    """An update to the same spec, as after a rollback, only clears the last update's status."""
    same = service.action == "keep" or (service.action == "update" and not service.changes)
    tasks = service.starts or service.unplaced or service.replaced or service.moves or service.stops
    return same and not tasks and not service.runs and not service.finishing


def _service(service: ServiceOutcome) -> list[str]:
    name = f"Service {service.name}"
    if _stays(service):
        return [f"{name} would stay as it is: {_tasks(service.kept)} kept."] if service.kept else []
    lines = []
    if service.action == "create":
        lines.append(f"{name} would be created.")
    elif service.action == "remove":
        lines.append(f"{name} would be removed.")
    elif service.action == "update":
        if service.changes:
            lines.append(f"{name} would be updated: {_changes(service)} would change.")
        else:
            lines.append(f"{name} would keep its specification, and its paused update would resume.")
        if service.replaced or service.moves:
            lines.append(f"{name}: {_way(service)}")
    elif not service.finishing:
        lines.append(f"{name} has pending tasks, which would be assigned to nodes.")
    if service.finishing:
        lines.append(f"{name} is still running, and would run to completion: {_places(service.finishing)}.")
    if service.runs:
        lines.append(f"{name} is a job, and would run {'once' if service.action == 'create' else 'again'}.")
    if service.hosts:
        lines.append(f"{name}: it would get the HTTP requests for {', '.join(service.hosts[:_SHOWN])}.")
    if replaced := [*service.replaced, *(Place(node=move.target) for move in service.moves)]:
        lines.append(f"{name}: {_tasks(len(replaced))} would be replaced: {_places(replaced)}.")
    if service.starts:
        lines.append(f"{name}: {_tasks(len(service.starts))} would start: {_places(service.starts)}.")
    if service.stops:
        lines.append(f"{name}: {_tasks(len(service.stops))} would stop: {_places(service.stops)}.")
    for move in service.moves[:_SHOWN]:
        lines.append(f"{name}: slot {move.slot} would move from {move.source} to {move.target}.")
    if len(service.moves) > _SHOWN:
        lines.append(f"{name}: {len(service.moves) - _SHOWN} more slots would move.")
    lines += _misfits(name, service.unplaced)
    if service.kept:
        lines.append(f"{name}: {_tasks(service.kept)} would keep running unchanged.")
    if service.outdated:
        old = "that task" if service.kept == 1 else f"{service.outdated} of them"
        lines.append(
            f"{name}: the update would wait without completing, and {old} would keep the old specification."
        )
    if service.canary:
        lines.append(
            f"{name}: the canary's share would be {service.canary}; the other tasks would run the last good "
            "version."
        )
    return lines


def _changes(service: ServiceOutcome) -> str:
    """Return the fields that would change, with the names of variables and of Shoal's options."""
    labels = f"Labels ({', '.join(service.options)})" if service.options else "Labels"
    variables = "; ".join(f"{how}: {listed(names)}" for how, names in sorted(service.variables.items()))
    named = {"Labels": labels, _ENV: f"{_ENV} ({printable(variables)})" if variables else _ENV}
    return ", ".join(named.get(path, path) for path in service.changes)


def _way(service: ServiceOutcome) -> str:
    at_once = "all at once" if not service.parallelism else f"{service.parallelism} at a time"
    order = (
        "each new task starts before the old one stops"
        if service.order == "start-first"
        else "each old task stops before the new one starts"
    )
    return f"{at_once}, {order}."


def _misfits(name: str, misfits: Sequence[Misfit]) -> list[str]:
    by_reason: dict[tuple[str, bool, bool], list[Misfit]] = {}
    for misfit in misfits:
        by_reason.setdefault((misfit.reason, bool(misfit.instead), misfit.waits), []).append(misfit)
    lines = []
    for (reason, instead, waits), group in by_reason.items():
        slots = [str(misfit.slot) for misfit in group if misfit.slot]
        where = (
            f" (slot {', '.join(slots[:_SHOWN])}{' and more' if len(slots) > _SHOWN else ''})"
            if slots
            else ""
        )
        meanwhile = "; the old task would keep running" if instead else ""
        what = "would not start yet" if waits else "would not fit on any node"
        lines.append(f"{name}: {_tasks(len(group))} {what}{where}: {reason}{meanwhile}.")
    return lines


def _places(places: Sequence[Place]) -> str:
    counts = Counter(place.node or "no node yet" for place in places)
    shown = [f"{count} on {node}" for node, count in sorted(counts.items())]
    more = len(shown) - _SHOWN
    return ", ".join(shown[:_SHOWN] + ([f"the others on {more} more nodes"] if more > 0 else []))


def _tasks(count: int) -> str:
    return "1 task" if count == 1 else f"{count} tasks"
