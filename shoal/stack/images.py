"""A stack's service gets its image's digest from the registry, or keeps the one that it has."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from cluster.api.deployments import Pinning
from cluster.spec.image_names import digest_in, tag_name
from shoal.client.answers import ServiceJson, SpecJson
from shoal.client.stacks.namespace import IMAGE
from shoal.compose.sections.services import Service

ALWAYS, CHANGED, NEVER = RESOLVE = ("always", "changed", "never")
Pin = Callable[[SpecJson, str, str], bool]
"""This pins a spec's image with a login, and says whether it could. It also gets the deployed image."""


def set_image(
    service: Service,
    spec: SpecJson,
    existing: ServiceJson | None,
    auth: str,
    resolve: str,
    pin: Pin,
) -> Pinning:
    """Pin the image as asked for; else keep the digest of `existing`, if that has the same image name.

    Return what the managers need to know to decide for the whole stack.
    """
    template, resolve = spec["TaskTemplate"], resolve_of(service, resolve)
    old = existing["Spec"]["TaskTemplate"] if existing and image_name(existing) == service.image else None
    kept = old["ContainerSpec"]["Image"] if old else ""
    asks_registry = resolve == ALWAYS or (resolve == CHANGED and not old)
    is_resolved = asks_registry and pin(spec, auth, kept)
    if old and not is_resolved:
        template["ContainerSpec"]["Image"] = kept
        if platforms := (old.get("Placement") or {}).get("Platforms"):
            template["Placement"]["Platforms"] = platforms
    if "@" in service.image:
        return Pinning.AS_GIVEN
    if resolve == ALWAYS:
        return Pinning.RESOLVED if is_resolved else Pinning.NEWEST
    return Pinning.NEVER if resolve == NEVER else Pinning.KEEP


def resolve_of(service: Service, resolve: str) -> str:
    """Return when a service's tag is resolved: its `pull_policy` overrules any flag but `never`."""
    return resolve if resolve == NEVER else service.resolve or resolve


def image_name(deployed: ServiceJson) -> str:
    """Return the image as the file of a deployed service has named it."""
    return (deployed["Spec"].get("Labels") or {}).get(IMAGE, "")


def has_named_image(deployed: ServiceJson) -> bool:
    """Return whether a service still has the image that its file named, and not one that was set by hand."""
    image, named = (
        deployed["Spec"]["TaskTemplate"].get("ContainerSpec", {}).get("Image", ""),
        image_name(deployed),
    )
    return tag_name(image) == tag_name(named) and digest_in(named) in ("", digest_in(image))


def digest_holders(deployed: Iterable[ServiceJson]) -> dict[str, ServiceJson]:
    """Return a service for each image name that is pinned. Newcomers to the name take its digest."""
    holders = {}
    for service in deployed:
        image = service["Spec"]["TaskTemplate"].get("ContainerSpec", {}).get("Image", "")
        if "@" in image and has_named_image(service):
            holders[image_name(service)] = service
    return holders


def digest_source(
    service: Service, existing: ServiceJson | None, holders: Mapping[str, ServiceJson]
) -> ServiceJson | None:
    """Return the deployed service whose digest a service keeps: itself, or another with its image name."""
    return existing if existing and image_name(existing) == service.image else holders.get(service.image)


def moving_along(
    services: Sequence[Service], chosen: Collection[str], resolve: str, pulled: Collection[str]
) -> list[Service]:
    """Return the services that are not `chosen`, but share a tag for which those take the newest image."""
    tags = {
        each.name: tag
        for each in services
        if "@" not in each.image and resolve_of(each, resolve) != NEVER and (tag := tag_name(each.image))
    }
    moving = {
        tags[each.name]
        for each in services
        if each.name in chosen
        and each.name in tags
        and (resolve_of(each, resolve) == ALWAYS or tags[each.name] in pulled)
    }
    return [each for each in services if each.name not in chosen and tags.get(each.name) in moving]
