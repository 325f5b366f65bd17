"""Reads all objects of a cluster from a manager of Docker or Shoal."""

from cluster.errors import InvalidArgument
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine, Json
from shoal.tools.migrate.swarm import Answers


def answers(engine: Engine) -> Answers:
    """Fetch all of a cluster's objects, without its keys and tokens.

    Raises:
        InvalidArgument: the engine is no manager.
        ShoalError: it does not answer.
    """
    try:
        cluster = engine.get("/swarm")
    except EngineError as error:
        if error.status not in (406, 503):  # as dockerd and Shoal say it
            raise
        raise InvalidArgument(f"{engine.host} is no manager that works: {error}") from error
    services = engine.get("/services")
    networks = engine.get("/networks", filters={"scope": ["swarm"]})
    return Answers(
        cluster={"Spec": cluster["Spec"]},
        nodes=engine.get("/nodes"),
        networks=[*networks, *_others(engine, services, {str(each["Id"]) for each in networks})],
        secrets=engine.get("/secrets"),
        configs=engine.get("/configs"),
        services=services,
    )


def _others(engine: Engine, services: list[Json], known: set[str]) -> list[Json]:
    """Networks that services use and no list shows: a swarm's names for `host` and `bridge`."""
    wanted = {
        str(each["Target"])
        for service in services
        for each in service["Spec"]["TaskTemplate"].get("Networks") or service["Spec"].get("Networks") or ()
    }
    objects = []
    for id in sorted(wanted - known):
        try:
            objects.append(engine.get(f"/networks/{id}", scope="swarm"))
        except EngineError as error:
            if error.status != 404:
                raise
    return objects
