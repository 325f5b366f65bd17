"""The managers' removal of a stack is previewed, begun and followed here."""

import time
from collections.abc import Callable

from cluster.api.deployments import Removal, WantedRemoval
from cluster.api.spec_json import spec_json
from cluster.errors import FailedPrecondition, NotFound
from shoal.client.engine.errors import TimedOut
from shoal.client.engine.requests import Engine, segment
from shoal.client.stacks.deployments import needing_shoal, patiently
from shoal.client.stacks.namespace import Namespace
from shoal.client.typed import typed

_OBJECTS = ("service", "secret", "config", "network")
_FIRST_POLL_SECONDS, _POLL_SECONDS = 0.02, 0.2
_STOP_SECONDS = 600.0


def remove_stack(
    engine: Engine,
    namespace: Namespace,
    tell: Callable[[str], None],
    *,
    wait: bool,
    keep_inputs: bool = False,
) -> None:
    """Remove a stack, but not its volumes. With `wait`, see its last task stop. Raises NotFound."""
    wanted = WantedRemoval(keep_inputs=keep_inputs)
    plan = preview(engine, namespace.name, wanted)
    if not plan.objects:
        raise NotFound(f"nothing found in stack: {namespace.name}")
    ended = follow(engine, begin(engine, namespace.name, wanted), wait=wait)
    if left := tell_objects(plan, ended, tell):
        raise FailedPrecondition("\n".join(left))


def preview(engine: Engine, stack: str, wanted: WantedRemoval) -> Removal:
    """Return the cluster's objects that would go. Raises OlderEngine for dockerd."""
    with needing_shoal("docker stack rm"):
        answer = engine.request("POST", _path(stack), query={"dry-run": True}, body=spec_json(wanted))
    return typed(answer, Removal)


def begin(engine: Engine, stack: str, wanted: WantedRemoval) -> Removal:
    """Begin the removal, which the leader carries out."""
    return typed(patiently(lambda: engine.post(_path(stack), spec_json(wanted))), Removal)


def follow(engine: Engine, removal: Removal, *, wait: bool) -> Removal:
    """Return the removal once it has ended; with `wait`, once its tasks have. Raises TimedOut."""
    path, pause, deadline = _path(removal.stack), _FIRST_POLL_SECONDS, time.monotonic() + _STOP_SECONDS
    while not removal.ended or (wait and removal.tasks):
        if time.monotonic() > deadline:
            raise TimedOut(
                f"stack {removal.stack} is still being removed after {_STOP_SECONDS:.0f} s. The removal "
                "continues in the cluster: `shoal node ps` shows where tasks still run"
            )
        time.sleep(pause := min(2 * pause, _POLL_SECONDS))  # a small stack is gone at once
        removal = typed(patiently(lambda: engine.get(path)), Removal)
    return removal


def tell_objects(plan: Removal, ended: Removal, tell: Callable[[str], None]) -> list[str]:
    """Tell of each service, secret, config and network that went, and return a line for each that is left."""
    kept = {(each.kind, each.name): each.why for each in ended.objects if each.kind in _OBJECTS}
    for each in plan.objects:
        if each.kind in _OBJECTS and (each.kind, each.name) not in kept:
            tell(f"{each.kind} {each.name}: removed")
    return [f"{kind} {name} was not removed: {why}" for (kind, name), why in kept.items()]


def _path(stack: str) -> str:
    return f"/shoal/stacks/{segment(stack, 'stack')}/removal"
