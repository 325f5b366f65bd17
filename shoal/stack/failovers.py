"""A deployment ends with a warning of its volumes' failovers that are not acknowledged."""

from typing import TypedDict

from cluster.errors import ShoalError
from cluster.volumes.replicated import follows
from shoal.client.engine.requests import Engine
from shoal.compose.stack import Stack


class _Problem(TypedDict):
    Kind: str
    Message: str
    Advice: str


class _Volume(TypedDict):
    Services: list[str]
    Problems: list[_Problem]


def failover_warnings(engine: Engine, stack: Stack) -> list[str]:
    """Return the warnings for a stack; never raises."""
    names = {service.spec.name for service in stack.services if follows(service.spec)}
    try:
        volumes: list[_Volume] = engine.get("/shoal/volumes") if names else []
    except ShoalError as error:
        return [f"could not check whether the stack's volumes have failed over: {error}"]
    ours = (volume for volume in volumes if names.intersection(volume["Services"]))
    failovers = (each for volume in ours for each in volume["Problems"] if each["Kind"] == "failover")
    warnings = [". ".join(filter(None, (each["Message"], each["Advice"]))) for each in failovers]
    if warnings:
        warnings.append(
            "jobs that completed in the period whose writes may be lost, such as migrations, are not run "
            "again automatically"
        )
    return warnings
