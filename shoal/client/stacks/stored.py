"""Ask the managers what they remember of a stack. dockerd remembers nothing."""

from contextlib import suppress

from cluster.api.spec_json import spec_json
from cluster.api.stacks.checkout import Checkout, Purpose, Question, Verdict
from cluster.api.stacks.stored import StoredStack
from shoal.client.engine.errors import OlderEngine
from shoal.client.engine.requests import Engine
from shoal.client.typed import typed


def inspect(engine: Engine, stack: str) -> StoredStack:
    """Return what the cluster remembers of a stack."""
    with suppress(OlderEngine):
        return typed(engine.get(f"/shoal/stacks/{stack}"), StoredStack)
    return StoredStack(name=stack)


def environments(engine: Engine) -> dict[str, str]:
    """Return the environment of each project's stack; "" for one that was deployed without."""
    listed: list[object] = engine.get("/shoal/stacks")
    stacks = (typed(each, StoredStack) for each in listed)
    return {each.name: each.environment for each in stacks if each.origin}


def verdict(engine: Engine, stack: str, checkout: Checkout, purpose: Purpose) -> Verdict:
    """Ask whether a checkout may act on a stack."""
    question = spec_json(Question(checkout=checkout, purpose=purpose))
    with suppress(OlderEngine):
        return typed(engine.post(f"/shoal/stacks/{stack}/verdict", question), Verdict)
    return Verdict(settled=True)
