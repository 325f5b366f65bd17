"""A stack's deployments are previewed, posted, followed and cancelled here. The leader carries them out."""

import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

import msgspec

from cluster.api.deployments import Preview, Release, Releases, WantedRelease, WantedStack
from cluster.api.spec_json import spec_json
from cluster.errors import ShoalError, Unavailable
from shoal.client.engine.errors import OlderEngine
from shoal.client.engine.requests import Engine, Json
from shoal.client.typed import changed, typed

T = TypeVar("T")
Wanted = WantedStack | WantedRelease | Json
"""JSON is a WantedStack that the managers alone judge."""
Tell = Callable[[str], None]
SILENCE_SECONDS = 60.0
"""The cluster may fail to answer for so long, as at a change of leader."""
HICCUP_SECONDS = 10.0
"""An election is over within this time, so the user hears only of a longer failure."""
_RETRY_SECONDS = 0.5
_POLL_SECONDS = 0.1
_PLAN_SECONDS = 300.0
"""The leader may take so long to plan and store a large stack."""


def releases(engine: Engine, stack: str) -> Releases:
    """Return a stack's releases. Raises OlderEngine for dockerd."""
    with needing_shoal("docker stack deploy"):
        return typed(engine.get(_path(stack)), Releases)


@contextmanager
def needing_shoal(command: str) -> Iterator[None]:
    """Have the refusal of an engine without Shoal's routes name Docker's `command`, which works there."""
    try:
        yield
    except OlderEngine as error:
        raise OlderEngine(
            error.status,
            f"this engine does not manage stacks as Shoal does. If it is Docker's, use `{command}`",
        ) from error


def preview(
    engine: Engine, stack: str, wanted: Wanted, *, simulate: bool = False, gather: bool = False
) -> Preview:
    """Return the plan of a deployment or a rollback. `simulate` asks for its `outcome`, too.

    With `gather`, what refuses the whole stack is in its `obstacles`, and is not raised.
    """
    query = {"dry-run": True, "simulate": simulate, "gather": gather}
    return typed(_send(engine, stack, wanted, query), Preview)


def post(engine: Engine, stack: str, wanted: Wanted, tell: Tell = lambda line: None) -> Release:
    """Start a deployment or a rollback, and return its release at once.

    The request gets an id, and is repeated if its answer is lost; `tell` hears of that.
    """
    id = secrets.token_hex(16)
    request = {"ID": id, **wanted} if isinstance(wanted, dict) else changed(wanted, id=wanted.id or id)
    return typed(patiently(lambda: _send(engine, stack, request, {}), tell), Release)


def roll_back(engine: Engine, stack: str, wanted: WantedRelease, tell: Tell = lambda line: None) -> Release:
    """Start a rollback, and return its release at once."""
    return post(engine, stack, wanted, tell)


def inspect(engine: Engine, stack: str, number: int) -> Release:
    """Return a release with its steps. Raises NotFound."""
    return typed(engine.get(f"{_path(stack)}/{number}"), Release)


def cancel(engine: Engine, stack: str, number: int) -> Release:
    """Ask the leader to end a deployment, which stays active until it has. Raises Conflict if it is over."""
    return typed(engine.post(f"{_path(stack)}/{number}/cancel"), Release)


def follow(engine: Engine, release: Release, tell: Tell = lambda line: None) -> Iterator[Release]:
    """Yield this release, and then its state at each look; the last one has ended.

    `tell` hears when the cluster has not answered for a while. Raises Unavailable if that lasts.
    """
    stack, number, took = release.stack, release.number, 0.0
    since = time.monotonic()
    yield release
    while release.active:
        time.sleep(_pause(time.monotonic() - since, took))
        began = time.monotonic()
        release = patiently(lambda: inspect(engine, stack, number), tell)
        took = time.monotonic() - began
        yield release


def _pause(waited: float, took: float) -> float:
    """Return the seconds until the next look. Each report keeps a manager busy, so a long deployment is
    looked at less often, and so is a large stack, whose report `took` long."""
    return min(max(_POLL_SECONDS, min(waited / 20, 0.5), 2 * took), 1.0)


def _path(stack: str) -> str:
    return f"/shoal/stacks/{stack}/deployments"


def _send(engine: Engine, stack: str, wanted: Wanted, query: dict[str, bool]) -> object:
    path = f"/shoal/stacks/{stack}/rollback" if isinstance(wanted, WantedRelease) else _path(stack)
    return engine.request("POST", path, query=query, body=_body(wanted), timeout=_PLAN_SECONDS)


def _body(wanted: Wanted) -> object:
    """Return the request's JSON. Docker's defaults for updates would overrule the safe ones."""
    body = spec_json(wanted)
    if isinstance(wanted, WantedStack) and wanted.inputs is not None:
        body["Inputs"] = msgspec.to_builtins(wanted.inputs)
    for at, service in enumerate(wanted.services if isinstance(wanted, WantedStack) else ()):
        configs = {"UpdateConfig": service.spec.update_config, "RollbackConfig": service.spec.rollback_config}
        for key, config in configs.items():
            if config is not None:
                body["Services"][at]["Spec"][key] |= {
                    "Order": config.order,
                    "FailureAction": config.failure_action,
                }
    return body


def patiently(ask: Callable[[], T], tell: Tell = lambda line: None) -> T:
    """Ask again while the cluster has no leader. Raises Unavailable if that lasts."""
    began, told = None, False
    while True:
        try:
            return ask()
        except ShoalError as error:
            if error.status != Unavailable.status:
                raise
            now = time.monotonic()
            began = now if began is None else began
            if now - began > SILENCE_SECONDS:
                raise Unavailable(
                    f"{error}. Any operation that has already started continues in the cluster"
                ) from error
            if not told and now - began >= HICCUP_SECONDS:
                tell(f"{error}; trying again")
                told = True
        time.sleep(_RETRY_SECONDS)
