"""Finds the images of tasks, on this node or in their registries."""

from collections.abc import Callable, Collection
from contextlib import suppress

from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.objects import Task
from cluster.rbac import STACK
from cluster.telemetry.tracing import Tracer, of_task
from cluster.values.cluster_images import pinned, short
from cluster.values.logins import bound, login_for
from cluster.values.reference import Reference
from worker.agent.executor import NoImage, TaskRejected
from worker.images.background import SharedWork
from worker.images.distribution.auth import RegistryAuth
from worker.images.errors import AccessDenied, RegistryError, RegistryUnauthorized
from worker.images.model import Image
from worker.images.private import may_use
from worker.images.store import ImageStore
from worker.images.transfer.tag_checks import follows_registry, warn_unchecked


class TaskImages:
    """TaskImages provides the images that a task runs or mounts. `teams` returns the teams' stacks."""

    def __init__(self, images: ImageStore, tracer: Tracer, teams: Callable[[], Collection[str]]) -> None:
        self._images = images
        self._tracer = tracer
        self._teams = teams
        self._pulls = SharedWork()

    async def get(self, task: Task, name: str) -> Image:
        """Return the image, pulled unless it is here, current and the task's to use. Raises TaskRejected.

        A registry that is away must not stop a failover, so the node's image of a tag serves then. For a
        team, the private image of others is not here: the refusal is that of a node without it.
        """
        reference = Reference.parse(name)
        stack = task.service_labels.get(STACK, "")
        if of_cluster := pinned(name):
            return await self._of_cluster(task, of_cluster, stack)
        if (image := self._usable(name, stack)) is not None and not follows_registry(image, reference):
            return image
        node_login = stack not in self._teams() or self._images.helpers.granted(stack, reference)
        auth, digest = None, ""
        try:
            try:
                auth = credential(task, reference)
            except InvalidArgument:
                if image is None:
                    raise
            if image is not None:
                digest = await self._images.newer(image, reference, auth, node_login=node_login)
                if not digest and (image := self._usable(name, stack)) is not None:  # it may be gone by now
                    return image

            async def pull() -> Image:
                try:
                    return await self._pull(name, auth, stack, node_login=node_login)
                except RegistryError as error:
                    if (old := self._usable(name, stack)) is None:
                        raise
                    warn_unchecked(reference, str(error))
                    return old

            told_as = {"container.image.name": reference.familiar}
            with self._tracer.span("pull image", of_task(task.trace, task.id), told_as):
                if not digest:
                    return await pull()
                return await self._pulls.do((name, digest, auth, stack), lambda _: pull())
        except (ShoalError, OSError) as error:
            raise NoImage(told(error, reference.familiar, auth, task.service_name)) from error

    async def _pull(self, name: str, auth: RegistryAuth | None, stack: str, *, node_login: bool) -> Image:
        """Pull with the service's credential. One that has expired does not keep a public image away."""
        try:
            return await self._images.pull(name, auth=auth, stack=stack, node_login=node_login)
        except (RegistryUnauthorized, AccessDenied):
            if auth is not None:
                with suppress(ShoalError):
                    return await self._images.pull(name, stack=stack, node_login=False)
            raise

    async def _of_cluster(self, task: Task, reference: str, stack: str) -> Image:
        """Return a cluster image, fetched from its holders unless it is here. Raises TaskRejected."""
        try:
            if (image := self._usable(reference, stack)) is not None:
                return image
            with self._tracer.span(
                "pull image", of_task(task.trace, task.id), {"container.image.name": reference}
            ):
                await self._images.copies.fetch(reference)
            return self._images.get(reference)
        except (ShoalError, OSError) as error:
            raise TaskRejected(f"can't fetch image {short(reference)}: {error}") from error

    def _usable(self, name: str, stack: str) -> Image | None:
        try:
            image = self._images.get(name)
        except NotFound:
            return None
        return image if may_use(image.private_to, stack, self._teams) else None


def credential(task: Task, reference: Reference) -> RegistryAuth | None:
    """Return the service's credential if it is for the registry of `reference`. Raises InvalidArgument."""
    return RegistryAuth.decode(login_for(bound(task.registry_auth, task.spec.image), reference.name))


def told(error: Exception, image: str, auth: RegistryAuth | None, service: str) -> str:
    """Return the registry's error and, if access was denied, how to give the service a credential."""
    message = f"No such image: {image}: {error}"
    if not isinstance(error, RegistryUnauthorized | AccessDenied):
        return message
    give = f"`docker service update --with-registry-auth {service}` or `shoal service refresh-auth {service}`"
    if auth is not None:
        return (
            f"{message}; the service's credential was refused, it may have expired: log in again, then {give}"
        )
    return f"{message}; the service was given no credential for this registry: log in, then {give}"
