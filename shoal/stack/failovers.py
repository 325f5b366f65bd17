"""A deployment ends with a warning of its volumes' failovers that are not acknowledged."""

from cluster.errors import NotFound, ShoalError
from cluster.volumes.replicated import follows
from shoal.client.engine.requests import Engine
from shoal.commands.volume import problem_text
from shoal.compose.stack import Stack


def failover_warnings(engine: Engine, stack: Stack) -> list[str]:
    """Return the warnings for a stack; never raises."""
    names = {service.spec.name for service in stack.services if follows(service.spec)}
    try:
        volumes = engine.get("/shoal/volumes") if names else ()
    except ShoalError as error:
        older = error.status == NotFound.status  # an older manager keeps no failovers
        return [] if older else [f"whether the stack's volumes have failed over is not known: {error}"]
    ours = (volume for volume in volumes if names.intersection(volume["Services"]))
    found = [
        problem_text(each) for volume in ours for each in volume["Problems"] if each["Kind"] == "failover"
    ]
    if found:
        found.append("jobs that completed in that span, such as migrations, do not run again by themselves")
    return found
