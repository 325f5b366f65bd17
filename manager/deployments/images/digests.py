"""Chooses the digest for each service of a deployment request. Pure.

The services of a stack that use the same image name share one digest, which changes only when a user asks.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.api.deployments import Pinning, WantedService
from cluster.objects import Service
from cluster.objects.stacks.images import PulledImage
from cluster.spec import Placement, ServiceSpec
from cluster.spec.image_names import digest_in, tag_name
from manager.deployments.images.in_force import StackImage, stack_images
from manager.deployments.images.running import digest_of, started_digests, with_image
from manager.planning.comparison import listed
from manager.stacks.records import read_stack
from manager.store import View


@dataclass
class NamedImage:
    """One image name in a deployment request, with the requested services that use the name (`wanted`).

    `known` has the stack's present digest for the name, and the existing services that use the name. `pulled`
    has the digest that `shoal compose pull` fetched for the name, or is None.
    """

    name: str
    known: StackImage
    pulled: PulledImage | None
    wanted: list[WantedService] = field(default_factory=list)

    @property
    def present(self) -> dict[str, Service]:
        """Return the stack's existing services that use this image name, by service name."""
        return self.known.present

    def asked(self, pinning: Pinning) -> list[WantedService]:
        """Return the wanted services with this `pinning`, the client's choice of how to pick their digest."""
        return [each for each in self.wanted if each.pinning is pinning]

    @property
    def may_pin(self) -> bool:
        """Return whether at least one wanted service allows its image to be pinned to a digest."""
        return any(each.pinning is not Pinning.NEVER for each in self.wanted)


def named_images(view: View, stack: str, wanted: Sequence[WantedService]) -> list[NamedImage]:
    """Group the wanted services by image name. Services whose image must be used as given are left out."""
    open_services = [each for each in wanted if each.pinning is not Pinning.AS_GIVEN]
    if not open_services:
        return []
    known, pulled = stack_images(view, stack), read_stack(view, stack).pulled_images
    images: dict[str, NamedImage] = {}
    for service in open_services:
        if name := tag_name(service.spec.task_template.image):
            if name not in images:
                images[name] = NamedImage(name, known.get(name) or StackImage(), pulled.get(name))
            images[name].wanted.append(service)
    return list(images.values())


def digests_in_use(view: View, image: StackImage) -> set[str]:
    """Return the digests that the stack's services use for an image name; "" stands for an unknown digest.

    If no existing service uses the name, return only `image.digest`, which then comes from a removed service
    or from a release.
    """
    return {digest_of(view, service) for service in image.present.values()} or {image.digest}


def is_waiting(view: View, pulled: PulledImage, image: StackImage) -> bool:
    """Return whether a digest fetched by `shoal compose pull` is still waiting to be deployed.

    Suppose that the stack ran digest A (`pulled.replaces`) when digest B was pulled. B is waiting as long as
    some service still uses A. The pull is out of date, and the result is False, once any service has moved on
    to a third digest.
    """
    behind = digests_in_use(view, image) - {pulled.digest}
    return bool(behind) and behind <= set(pulled.replaces)


def waiting_pulls(view: View, stack: str) -> list[str]:
    """Return the image names for which the stack's next deployment will switch to a newly pulled digest."""
    pulled = read_stack(view, stack).pulled_images
    known = stack_images(view, stack) if pulled else {}
    return [name for name, image in pulled.items() if name in known and is_waiting(view, image, known[name])]


def needs_lookup(view: View, image: NamedImage) -> bool:
    """Return whether the managers must ask the registry for the image's digest.

    A lookup is never needed if the client has already resolved the digest, or if no service may be pinned to
    a digest. Otherwise it is needed in two cases:

    - The user wants the newest image.
    - No digest is known, and none of the stack's services has run the image.
    """
    if not image.may_pin or image.asked(Pinning.RESOLVED):
        return False
    return bool(image.asked(Pinning.NEWEST)) or not (
        _has_run(view, image) or _default_digest(view, image, "")
    )


def decide(view: View, image: NamedImage, looked_up: str) -> list[WantedService]:
    """Return the wanted services that use this image name, each with the digest chosen for it, if any.

    `looked_up` is the digest that the registry returned, or "" if there is none.
    """
    newer, usual = _requested_digest(view, image, looked_up), _default_digest(view, image, looked_up)
    specs = [*(each.spec for each in image.wanted), *(each.spec for each in image.present.values())]
    models = image.known.released | {digest_in(spec.task_template.image): spec for spec in specs}
    decided = []
    for service in image.wanted:
        old = image.present.get(service.spec.name)
        stored = digest_in(old.spec.task_template.image) if old else ""
        if old is not None and not stored and service.pinning is Pinning.NEVER:
            digest = ""
        elif old is not None and (stored or started_digests(view, old)):
            digest = newer or (image.known.digest if image.known.is_followed_by(old) else stored)
        else:
            digest = newer or usual
        decided.append(_with_digest(service, digest, old, models.get(digest, service.spec)))
    return decided


def _requested_digest(view: View, image: NamedImage, looked_up: str) -> str:
    """Return the digest to which the user has asked to switch this image name, or "" if there is no request.

    The first of these that exists is chosen:

    1. A digest that the client has resolved.
    2. The registry's digest, `looked_up`, if the user wants the newest image.
    3. A digest that `shoal compose pull` has fetched, and that is not deployed yet.
    """
    if resolved := image.asked(Pinning.RESOLVED):
        return digest_in(resolved[0].spec.task_template.image)
    if looked_up and image.asked(Pinning.NEWEST):
        return looked_up
    if image.may_pin and image.pulled and is_waiting(view, image.pulled, image.known):
        return image.pulled.digest
    return ""


def _default_digest(view: View, image: NamedImage, looked_up: str) -> str:
    """Return the digest for a service that has not run this image yet, or "" if none is known.

    The stack's digest comes first. The digest from the request or from the registry (`looked_up`) is used
    only if no service of the stack has run the image.
    """
    is_pinned = any(digest_in(each.spec.task_template.image) for each in image.present.values())
    digests = [image.known.digest] if image.may_pin or is_pinned else []
    if not _has_run(view, image):  # a loaded image may differ from the registry's of that name
        digests += (*(digest_in(each.spec.task_template.image) for each in image.wanted), looked_up)
    return next(filter(None, digests), "")


def _has_run(view: View, image: NamedImage) -> bool:
    return any(started_digests(view, service) for service in image.present.values())


def _with_digest(
    service: WantedService, digest: str, old: Service | None, model: ServiceSpec
) -> WantedService:
    """Return the wanted service with its image pinned to `digest`, or unpinned if `digest` is "".

    The placement platforms, which depend on the digest, are copied from the spec `model`.
    """
    given = service.spec.task_template.image
    image = given.partition("@")[0] + (f"@{digest}" if digest else "")
    if old is not None and digest == digest_in(old.spec.task_template.image):
        image, model = old.spec.task_template.image, old.spec  # another spelling restarts nothing
    if image == given and service.pinning is not Pinning.RESOLVED:
        return service
    platforms = (model.task_template.placement or Placement()).platforms

    def changed(spec: ServiceSpec) -> ServiceSpec:
        template = with_image(spec.task_template, image)
        placement = template.placement or Placement()
        if (placement.platforms or None) != (platforms or None):
            template = replace(template, placement=replace(placement, platforms=platforms))
        return replace(spec, task_template=template)

    return replace(service, spec=changed(service.spec), written=service.written and changed(service.written))


def split_warning(view: View, image: NamedImage, after: Mapping[str, ServiceSpec]) -> list[str]:
    """Return a warning, in a list, if the stack's services would run different digests of one image name.

    `after` has the stack's specs after the deployment, by service name.
    """
    digests: set[str] = set()
    names = []
    for name in sorted({*image.present, *(each.spec.name for each in image.wanted)} & after.keys()):
        reference = after[name].task_template.image
        if tag_name(reference) == image.name:
            names.append(name)
            if digest := digest_in(reference):
                digests.add(digest)
            elif name in image.present:
                digests |= started_digests(view, image.present[name]) - {""}
    if len(digests) < 2:
        return []
    return [
        f"the tag {image.name} refers to {len(digests)} different images in services {listed(names)}. To "
        "update all of them to the newest image, deploy them together: `shoal deploy --resolve-image "
        "always`"
    ]
