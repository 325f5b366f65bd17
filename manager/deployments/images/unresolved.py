"""Keeps a safe stack's image digests when `docker stack deploy` sends images without digests. Pure."""

from msgspec.structs import replace

from cluster.objects import Service
from cluster.spec import Placement, ServiceSpec
from cluster.spec.image_names import digest_in, tag_name
from manager.admission.stack_policy import safe_stack_of
from manager.deployments.images.in_force import stack_images
from manager.deployments.images.running import with_image
from manager.stacks.defaults import has_defaults
from manager.store import View


def with_kept_digest(view: View, spec: ServiceSpec, old: Service | None) -> tuple[ServiceSpec, list[str]]:
    """Add the digest that the stack already uses to the image of a spec from `docker stack deploy`.

    Return the new spec, and a list with one warning about the added digest. The spec is returned unchanged,
    with an empty list, in these cases:

    - The spec has a digest, or is an edit as by `docker service update --image`, which is taken literally.
    - The stack does not use the safe defaults, or has no digest for this service's image.
    - Existing services use the image name, all without a digest. They may run an image from `docker load`.
    """
    template, name = spec.task_template, spec.task_template.image
    is_edit = has_defaults(spec)  # as by `service update --image`, whose image is taken literally
    if "@" in name or is_edit or not (stack := safe_stack_of(view, spec, old)):
        return spec, []
    known = stack_images(view, stack).get(tag_name(name))
    if known is None:
        return spec, []
    own = known.present.get(spec.name)
    pinned = {digest_in(each.spec.task_template.image): each.spec for each in known.present.values()}
    own_digest = digest_in(own.spec.task_template.image) if own else ""
    digest = known.digest if own is None or known.is_followed_by(own) else own_digest
    if not digest or (pinned and not any(pinned)):  # services without a digest may run a loaded image
        return spec, []

    model = own.spec if own and digest == own_digest else (known.released | pinned).get(digest)
    template = with_image(template, model.task_template.image if model else f"{name}@{digest}")
    # docker gets the platforms from the registry, together with the digest.
    if model and (platforms := (model.task_template.placement or Placement()).platforms):
        template = replace(
            template, placement=replace(template.placement or Placement(), platforms=platforms)
        )
    warning = (
        f"service {spec.name} keeps the digest {digest[:19]} of {name}, because docker sent no digest and "
        "the stack uses the safe defaults. To use the registry's newest image, log in and deploy with "
        "`--with-registry-auth --resolve-image always`. To use an image loaded on the nodes, run `docker "
        f"service update --no-resolve-image --image {name} {spec.name}`"
    )
    return replace(spec, task_template=template), [warning]
