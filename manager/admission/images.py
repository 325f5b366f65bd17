"""A service may name only cluster images that exist and that its stack may use."""

from msgspec.structs import replace

from cluster.errors import Forbidden, InvalidArgument, NotFound
from cluster.objects import ClusterImage
from cluster.objects.cluster_image import images_of, names_in
from cluster.objects.user import team_stacks
from cluster.spec import Placement, ServiceSpec
from cluster.values.cluster_images import DOMAIN, is_of_stack, pinned, short
from cluster.values.stack_label import STACK
from manager.images.needs import may_run
from manager.store import View


def check_images(view: View, old: ServiceSpec | None, spec: ServiceSpec) -> None:
    """Raise ShoalError for a cluster image that the write adds to the service, and that it can't run."""
    stack, cluster = (spec.labels or {}).get(STACK, ""), view.cluster()
    had = images_of(old.task_template) if old and (old.labels or {}).get(STACK, "") == stack else set()
    for name in names_in(spec.task_template):
        if not (reference := pinned(name)):
            raise InvalidArgument(
                f"image {name}: an image name in {DOMAIN} must include a digest. Run `shoal image ls "
                "--cluster` to find the digest"
            )
        if reference in had:
            continue
        image = view.get(ClusterImage, reference)
        foreign = (
            cluster is not None and stack in team_stacks(cluster.users) and not is_of_stack(reference, stack)
        )
        if foreign or (image is not None and not may_run(view, stack, image)):
            raise Forbidden(
                f"stack {stack} belongs to a team and may run only its own images, not {short(reference)}"
            )
        if image is None:
            raise NotFound(
                f"image {reference} is not in the cluster. Build it with `shoal deploy`, or list the "
                "available images with `shoal image ls --cluster`"
            )


def with_platform(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with its cluster image's platform, which keeps tasks off nodes that can't run it."""
    task = spec.task_template
    image = view.get(ClusterImage, pinned(task.container_spec.image)) if task.container_spec else None
    if image is None:
        return spec
    placement = replace(task.placement or Placement(), platforms=[image.platform])
    return replace(spec, task_template=replace(task, placement=placement))
