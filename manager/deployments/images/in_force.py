"""Works out a stack's digest for each image name, such as `postgres:17`. Pure.

The *stack's digest* is the one that its servers run, or last ran. A *server* is a long-running service, as
opposed to a job.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.objects import Service
from cluster.objects.deployment import DeploymentStatus
from cluster.objects.stacks.images import RemovedImage
from cluster.spec import ServiceSpec
from cluster.spec.image_names import digest_in, tag_name
from cluster.values.stack_label import IMAGE, STACK
from manager.deployments.images.running import digest_of, with_image
from manager.deployments.members import runs_once
from manager.deployments.releases import history, services_of
from manager.orchestrator.jobs.job import is_job
from manager.stacks.records import read_stack
from manager.store import View

_STANDING = (DeploymentStatus.DEPLOYED, DeploymentStatus.CANARY, DeploymentStatus.RUNNING)


@dataclass
class StackImage:
    """What a stack knows about one image name.

    `digest` is the stack's digest for the name, or "" if none is known. `present` has the existing services
    that use the name, by service name.
    """

    digest: str = ""
    present: dict[str, Service] = field(default_factory=dict)
    released: dict[str, ServiceSpec] = field(default_factory=dict)
    """The specs, by digest, from the newest good, canary or running release that deployed this image name."""
    is_under_way: bool = False
    replaced: set[str] = field(default_factory=set)
    """The digests of this image name that releases have replaced with other digests."""

    def is_followed_by(self, service: Service) -> bool:
        """Return whether a service that is pinned to a digest should switch to the stack's digest.

        A job or a stopped service always should. A running server should only if it was left behind: releases
        have replaced its digest in other services, and have deployed the stack's digest. The result is False
        if either digest is unknown.
        """
        own = digest_in(service.spec.task_template.image)
        if not own or not self.digest:
            return False
        is_left_behind = self.digest in self.released and own in self.replaced - self.released.keys()
        return is_left_behind or not _serves(service)


def stack_images(view: View, stack: str) -> dict[str, StackImage]:
    """Return the stack's digest and the existing services for each image name in a stack, by image name.

    The names come from the stack's existing services, its removed servers, and its newest release with the
    status DEPLOYED, CANARY or RUNNING.
    """
    images: dict[str, StackImage] = {}
    for service in sorted(services_of(view, stack), key=lambda each: each.created_version):
        if name := _unpinned_name(service.spec):
            images.setdefault(name, StackImage()).present[service.spec.name] = service
    removed = _removed_servers(view, stack)
    for name in removed:
        images.setdefault(name, StackImage())
    _add_releases(view, stack, images)
    for name, image in images.items():
        has_servers = not all(runs_once(each.spec) for each in image.present.values())
        is_removed = name in removed and not has_servers
        image.digest = _last_run(image, removed[name]) if is_removed else _current_digest(view, image)
    return images


def last_digest(view: View, service: Service, *, has_data: bool) -> str:
    """Return the digest to remember for a service that is being removed, for use when it is deployed again.

    Return "" in these cases:

    - The digest is unknown, or the Compose file specifies it.
    - The service is a job that runs once.
    - The service has a canary, whose image is unproven, and has no data. With data, the canary's digest is
      remembered, because its image may have changed the data.
    """
    is_on_trial = service.last_good is not None and not has_data
    if runs_once(service.spec) or is_on_trial or not _unpinned_name(service.spec):
        return ""
    return digest_of(view, service)


def _removed_servers(view: View, stack: str) -> dict[str, list[RemovedImage]]:
    """Return the images that were saved when the stack's servers were removed, grouped by image name.

    An entry is ignored if its service or its image name has been deployed since the removal.
    """
    removed = {
        name: each
        for name, each in read_stack(view, stack).removed_images.items()
        if each.digest and view.by_name(Service, name) is None
    }
    releases = history(view, stack) if removed else []
    standing = [each for each in releases if each.status in _STANDING]
    if releases and not standing:  # a stack that has never worked begins anew
        return {}
    service_deployed: dict[str, int] = {}
    image_deployed: dict[str, int] = {}
    for release in standing:
        for step in view.steps_of(release.id):
            if step.service is not None and not step.recorded:
                service_deployed.setdefault(step.name, release.created_version)
                image_deployed.setdefault(_unpinned_name(step.service), release.created_version)
    servers: dict[str, list[RemovedImage]] = {}
    for service_name, server in removed.items():
        name = tag_name(server.image)
        if max(service_deployed.get(service_name, 0), image_deployed.get(name, 0)) <= server.index:
            servers.setdefault(name, []).append(server)
    return servers


def _last_run(image: StackImage, servers: Iterable[RemovedImage]) -> str:
    """Return the digest to use for an image name whose servers have all been removed.

    A server with data has priority, because another image may be unable to read that data. Next comes the
    server that was removed last.
    """
    return max(servers, key=lambda each: (each.has_data, each.index, each.digest in image.released)).digest


def with_stack_digest(view: View, service: Service) -> Service:
    """Return the service with the image that a one-off task, such as that of `shoal run`, should use.

    If the service is pinned, and is a job or is stopped, its digest is replaced by the stack's digest for its
    image name. Other services are returned unchanged.
    """
    stack, template = (service.spec.labels or {}).get(STACK, ""), service.spec.task_template
    if not stack or _serves(service):
        return service
    image = stack_images(view, stack).get(_unpinned_name(service.spec))
    if image is None or not image.is_followed_by(service):
        return service
    template = with_image(template, f"{template.image.partition('@')[0]}@{image.digest}")
    return replace(service, spec=replace(service.spec, task_template=template))


def _serves(service: Service) -> bool:
    return not (is_job(service) or service.stopped)


def _unpinned_name(spec: ServiceSpec) -> str:
    """Return the service's image name without a digest, or "" if the Compose file specifies a digest."""
    return "" if "@" in (spec.labels or {}).get(IMAGE, "") else tag_name(spec.task_template.image)


def _add_releases(view: View, stack: str, images: dict[str, StackImage]) -> None:
    """Fill in `released`, `replaced` and `is_under_way` of the `images` from the stack's releases.

    Only releases with the status DEPLOYED, CANARY or RUNNING count. The newest of them also adds its image
    names to `images`. Older ones do not, because the stack may no longer use their names.
    """
    releases = [each for each in history(view, stack) if each.status in _STANDING]
    for release in releases:
        settled = {name for name, image in images.items() if image.released}
        for step in view.steps_of(release.id):
            if step.service is None or not (name := _unpinned_name(step.service)):
                continue
            if release is releases[0]:
                images.setdefault(name, StackImage())
            digest = digest_in(step.service.task_template.image)
            if name not in images or not digest or step.recorded or step.follows:
                continue
            image = images[name]
            if name not in settled:
                image.released[digest], image.is_under_way = step.service, release.status.active
            if step.before and (before := digest_in(step.before.spec.task_template.image)) != digest:
                image.replaced.add(before)


def _current_digest(view: View, image: StackImage) -> str:
    """Return the stack's digest for an image name, or "" if none is known.

    A *released* digest is one from the latest release that deployed this image name (`image.released`). A
    *server* is a long-running service. The first of these that exists is chosen:

    1. A released digest that a server uses.
    2. A released digest, if the release is still active, or if only jobs that run once use the name.
    3. Any server's digest. It takes priority over the digest of an ended release, because Docker commands
       change services without making a release.
    4. The digest of a job that runs once. It comes last, as a failed release does not roll such a job back.
    """

    def known(services: Iterable[Service]) -> list[str]:
        return [digest for service in services if (digest := digest_of(view, service))]

    lasting = [each for each in image.present.values() if not runs_once(each.spec)]
    running = known(filter(_serves, lasting)) or known(lasting)
    confirmed = [digest for digest in running if digest in image.released]
    released = list(image.released) if image.is_under_way or not lasting else []
    return next(iter(confirmed or released or running or known(image.present.values())), "")
