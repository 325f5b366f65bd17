"""A stack's service gets its image's digest from the registry, or keeps the one that it has."""

from collections.abc import Callable

from shoal.client.answers import ServiceJson, SpecJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.namespace import IMAGE
from shoal.compose.sections.services import Service

ALWAYS, CHANGED, NEVER = RESOLVE = ("always", "changed", "never")
Pin = Callable[[Engine, SpecJson, str, str], bool]
"""This works as `shoal.client.pinning.pin`."""


def set_image(
    engine: Engine,
    service: Service,
    spec: SpecJson,
    existing: ServiceJson | None,
    auth: str,
    resolve: str,
    pin: Pin,
) -> None:
    """Pin the image as asked for; else keep the one that the same name was pinned to before."""
    if existing is None:
        if NEVER not in (resolve, service.resolve):
            pin(engine, spec, auth, "")
        return
    old = existing["Spec"]
    same = (old.get("Labels") or {}).get(IMAGE) == service.image
    resolve = resolve if resolve == NEVER else service.resolve or resolve
    wanted = resolve == ALWAYS or (resolve == CHANGED and not same)
    kept = old["TaskTemplate"]["ContainerSpec"]["Image"] if same else ""
    if (wanted and pin(engine, spec, auth, kept)) or not same:
        return
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = kept
    if platforms := (old["TaskTemplate"].get("Placement") or {}).get("Platforms"):
        spec["TaskTemplate"]["Placement"]["Platforms"] = platforms
