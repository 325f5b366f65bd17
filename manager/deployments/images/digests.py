"""An image name has one digest in a stack, which moves only when a user asks for that. Pure."""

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
    """These `wanted` services of a stack name one image. `pulled` is from `compose pull`."""

    name: str
    known: StackImage
    pulled: PulledImage | None
    wanted: list[WantedService] = field(default_factory=list)

    @property
    def present(self) -> dict[str, Service]:
        """Return the stack's services that have the name now."""
        return self.known.present

    def asked(self, pinning: Pinning) -> list[WantedService]:
        """Return the wanted services with this kind of pinning."""
        return [each for each in self.wanted if each.pinning is pinning]

    @property
    def may_pin(self) -> bool:
        """Return whether any service wants a digest."""
        return any(each.pinning is not Pinning.NEVER for each in self.wanted)


def named_images(view: View, stack: str, wanted: Sequence[WantedService]) -> list[NamedImage]:
    """Return the images whose digests a request leaves to the managers."""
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
    """Return the digests of a name's services, or else the one with which they would return."""
    return {digest_of(view, service) for service in image.present.values()} or {image.digest}


def is_waiting(view: View, pulled: PulledImage, image: StackImage) -> bool:
    """Return whether a pulled image is yet to be deployed, and no other has been deployed since the pull."""
    behind = digests_in_use(view, image) - {pulled.digest}
    return bool(behind) and behind <= set(pulled.replaces)


def waiting_pulls(view: View, stack: str) -> list[str]:
    """Return the names of the pulled images that the stack's next deployment takes."""
    pulled = read_stack(view, stack).pulled_images
    known = stack_images(view, stack) if pulled else {}
    return [name for name, image in pulled.items() if name in known and is_waiting(view, image, known[name])]


def needs_lookup(view: View, image: NamedImage) -> bool:
    """Return whether the registry must be asked, as neither the client nor the stack knows the digest."""
    if not image.may_pin or image.asked(Pinning.RESOLVED):
        return False
    return bool(image.asked(Pinning.NEWEST)) or not (_has_run(view, image) or _usual(view, image, ""))


def decide(view: View, image: NamedImage, looked_up: str) -> list[WantedService]:
    """Return the image's wanted services with their digests. `looked_up` is the registry's, or ""."""
    newer, usual = _newer(view, image, looked_up), _usual(view, image, looked_up)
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


def _newer(view: View, image: NamedImage, looked_up: str) -> str:
    """Return the digest to which the user has asked to move, or ""."""
    if resolved := image.asked(Pinning.RESOLVED):
        return digest_in(resolved[0].spec.task_template.image)
    if looked_up and image.asked(Pinning.NEWEST):
        return looked_up
    if image.may_pin and image.pulled and is_waiting(view, image.pulled, image.known):
        return image.pulled.digest
    return ""


def _usual(view: View, image: NamedImage, looked_up: str) -> str:
    """Return the digest for a service that has not run the image: the stack's, or else the registry's."""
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
    """Return a wanted service with a digest, and with the platforms that `model` has for it."""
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
    """Warn if a name keeps several digests. `after` has the stack's specs after the deployment, by name."""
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
