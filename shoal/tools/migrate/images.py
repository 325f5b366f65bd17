"""Finds the services whose images a cluster can't get, such as those that were built on the old machines."""

from collections.abc import Callable, Iterable, Iterator

from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.tools.migrate.planning import Action, Step


def missing_images(engine: Engine, steps: Iterable[Step], auth: Callable[[str], str]) -> Iterator[str]:
    """Yield a sentence for each image of new services that neither the engine nor its registry has.

    `auth` returns the X-Registry-Auth that an image's service would get.
    """
    users: dict[str, list[str]] = {}
    for step in steps:
        if step.kind == "service" and step.action in (Action.CREATE, Action.LACKS):
            container = step.spec["TaskTemplate"].get("ContainerSpec") or {}
            mounted = (each for each in container.get("Mounts") or () if each.get("Type") == "image")
            for image in filter(None, (container.get("Image"), *(each.get("Source") for each in mounted))):
                users.setdefault(image, []).append(step.name)
    for image, services in users.items():
        if _refusal(engine, f"/images/{image}/json") and (
            why := _refusal(engine, f"/distribution/{image}/json", auth(image))
        ):
            yield (
                f"image {image} of {', '.join(services)}: this node lacks it, and can't pull it ({why}). "
                "Push it to a registry, or bring it to each node with `docker save` and `docker load`"
            )


def _refusal(engine: Engine, path: str, auth: str = "") -> str:
    try:
        engine.request("GET", path, headers={"X-Registry-Auth": auth} if auth else {})
    except EngineError as error:
        return str(error)
    return ""
