"""Pauses and resumes services: a paused spec runs no tasks, and remembers how it ran. It does no I/O.

A replicated service has no replicas then, and a label with their former number. Others, which have no number,
get a constraint that no node meets.
"""

from shoal.client.engine.requests import Json

REPLICAS = "shoal.migrate.replicas"
NOWHERE = "node.labels.shoal.migrate==paused"


def is_job(spec: Json) -> bool:
    """Return whether a service runs to completion, so that starting it again repeats its work."""
    mode = spec.get("Mode") or {}
    return "ReplicatedJob" in mode or "GlobalJob" in mode


def is_paused(spec: Json) -> bool:
    """Return whether a spec was made by `paused`."""
    if _replicas(spec) is not None:
        return _replicas(spec) == 0 and REPLICAS in (spec.get("Labels") or {})
    return NOWHERE in _constraints(spec)


def paused(spec: Json) -> Json:
    """Return the spec of the same service without running tasks."""
    if is_paused(spec):
        return spec
    replicas = _replicas(spec)
    if replicas is None:
        return _constrained(spec, [*_constraints(spec), NOWHERE])
    labels = {**(spec.get("Labels") or {}), REPLICAS: str(replicas)}
    return {**spec, "Labels": labels, "Mode": {"Replicated": {"Replicas": 0}}}


def resumed(spec: Json) -> Json:
    """Return the spec as it was before `paused`; a service that was scaled since keeps its replicas."""
    labels = dict(spec.get("Labels") or {})
    remembered = labels.pop(REPLICAS, "")
    result = {**spec, "Labels": labels} if remembered else dict(spec)
    if remembered.isdecimal() and _replicas(spec) == 0:
        result["Mode"] = {"Replicated": {"Replicas": int(remembered)}}
    if NOWHERE in _constraints(spec):
        result = _constrained(result, [text for text in _constraints(spec) if text != NOWHERE])
    return result


def _replicas(spec: Json) -> int | None:
    """None for a service of another kind."""
    mode = spec.get("Mode") or {"Replicated": {}}
    if "Replicated" not in mode:
        return None
    return int((mode["Replicated"] or {}).get("Replicas", 1))


def _constraints(spec: Json) -> list[str]:
    return list((spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ())


def _constrained(spec: Json, constraints: list[str]) -> Json:
    task = spec["TaskTemplate"]
    placement = {**(task.get("Placement") or {}), "Constraints": constraints}
    return {**spec, "TaskTemplate": {**task, "Placement": placement}}
