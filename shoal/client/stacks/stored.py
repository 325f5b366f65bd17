"""Ask the managers what they remember of a stack. Each answer is None from dockerd, and from managers up to
0.3.0."""

from collections.abc import Iterator
from contextlib import contextmanager

from cluster.api.spec_json import spec_json
from cluster.api.stacks.checkout import Checkout, Purpose, Question, Verdict
from cluster.api.stacks.stored import StoredStack
from cluster.errors import NotFound, ShoalError
from shoal.client.engine.requests import Engine
from shoal.client.typed import typed


def inspect(engine: Engine, stack: str) -> StoredStack | None:
    """Return what the cluster remembers of a stack."""
    with _if_supported():
        return typed(engine.get(f"/shoal/stacks/{stack}"), StoredStack)
    return None


def environments(engine: Engine) -> dict[str, str] | None:
    """Return the environment of each project's stack; "" for one that was deployed without."""
    with _if_supported():
        listed: list[object] = engine.get("/shoal/stacks")
        stacks = (typed(each, StoredStack) for each in listed)
        return {each.name: each.environment for each in stacks if each.origin}
    return None


def verdict(engine: Engine, stack: str, checkout: Checkout, purpose: Purpose) -> Verdict | None:
    """Ask whether a checkout may act on a stack."""
    question = spec_json(Question(checkout=checkout, purpose=purpose))
    with _if_supported():
        return typed(engine.post(f"/shoal/stacks/{stack}/verdict", question), Verdict)
    return None


@contextmanager
def _if_supported() -> Iterator[None]:
    try:
        yield
    except ShoalError as error:
        if error.status != NotFound.status:
            raise
