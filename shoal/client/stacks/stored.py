"""Ask the managers what they remember of a stack."""

from cluster.api.stacks.stored import StoredStack
from cluster.errors import NotFound, ShoalError
from shoal.client.engine.requests import Engine
from shoal.client.typed import typed


def inspect(engine: Engine, stack: str) -> StoredStack | None:
    """Return what the cluster remembers of a stack; None from dockerd, and from managers up to 0.3.0."""
    try:
        return typed(engine.get(f"/shoal/stacks/{stack}"), StoredStack)
    except ShoalError as error:
        if error.status == NotFound.status:
            return None
        raise
