"""Finds the images of tasks, on this node or in their registries."""

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.objects import Task
from cluster.telemetry.tracing import Tracer, of_task
from cluster.values.cluster_images import pinned, short
from cluster.values.logins import bound, login_for, unchained
from cluster.values.reference import Reference
from cluster.values.stack_label import STACK
from worker.agent.executor import NoImage, TaskRejected
from worker.images.background import SharedWork
from worker.images.distribution.auth import RegistryAuth
from worker.images.errors import (
    AccessDenied,
    LoginBlocked,
    ManifestUnknown,
    RegistryError,
    RegistryUnauthorized,
)
from worker.images.model import Image
from worker.images.private import may_use
from worker.images.store import ImageStore
from worker.images.transfer.tag_checks import digests_in, follows_registry, warn_unchecked


class _Rights(NamedTuple):
    """A pull is made for a stack, with these logins, and perhaps with the node's."""

    stack: str
    logins: tuple[RegistryAuth, ...]
    node_login: bool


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
        try:
            logins = credentials(task, reference)
        except InvalidArgument as error:
            if image is None:
                raise NoImage(told(error, reference.familiar, None, task.service_name)) from error
            logins = ()
        first = logins[0] if logins else None
        try:
            digest = ""
            if image is not None:
                digest = await self._images.newer(
                    image, reference, first, node_login=node_login, fallbacks=logins[1:]
                )
                if not digest and (image := self._usable(name, stack)) is not None:  # it may be gone by now
                    return image
            told_as = {"container.image.name": reference.familiar}
            with self._tracer.span("pull image", of_task(task.trace, task.id), told_as):
                return await self._shared_pull(name, digest, _Rights(stack, logins, node_login))
        except (ShoalError, OSError) as error:
            if (
                isinstance(error, RegistryError | LoginBlocked)
                and (old := self._usable(name, stack)) is not None
            ):
                warn_unchecked(reference, str(error))
                return old
            raise NoImage(told(error, reference.familiar, first, task.service_name)) from error

    def digest(self, image_id: str, name: str) -> str:
        """Return the registry's digest of the image that a tag gave; "" if it was built or loaded."""
        if "@" in name:
            return ""
        try:
            return min(digests_in(self._images.get(image_id), Reference.parse(name)), default="")
        except (NotFound, InvalidArgument):
            return ""

    async def _shared_pull(self, name: str, digest: str, rights: _Rights) -> Image:
        """Pull once for all tasks that wait with the same rights. The pull ends when the last one leaves."""

        async def pull() -> Image | ShoalError | OSError:
            try:
                return await self._pull(name, rights)
            except (ShoalError, OSError) as error:
                return error  # if it were raised, each waiting task would try again

        outcome = await self._pulls.do((Reference.parse(name), digest, rights), lambda _: pull())
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def _pull(self, name: str, rights: _Rights) -> Image:
        """Pull with the first login that is accepted. A refused or blocked one keeps no public image away."""
        stack, logins, node_login = rights
        refusals: list[ShoalError] = []
        for auth in logins or (None,):
            try:
                return await self._images.pull(
                    name, auth=auth, stack=stack, node_login=node_login and not refusals, anonymous=not logins
                )
            except (RegistryUnauthorized, AccessDenied, ManifestUnknown) as error:
                refusals.append(error)  # some registries deny an image by saying that it does not exist
        if missing := [error for error in refusals if isinstance(error, ManifestUnknown)]:
            raise missing[0]
        if logins:
            with suppress(ShoalError):
                return await self._images.pull(name, stack=stack, node_login=False)
        raise refusals[0]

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


def credentials(task: Task, reference: Reference) -> tuple[RegistryAuth, ...]:
    """Return the `credential` and its fallbacks, in the order to try them. Raises InvalidArgument."""
    chain = unchained(bound(task.registry_auth, task.spec.image), reference.name)
    logins = (credential(task, reference), *map(RegistryAuth.of_client, chain[1:]))
    return tuple(login for login in logins if login is not None)


def told(error: Exception, image: str, auth: RegistryAuth | None, service: str) -> str:
    """Return the registry's error and, if access was denied, how to give the service a credential."""
    message = f"No such image: {image}: {error}"
    if not isinstance(error, RegistryUnauthorized | AccessDenied):
        return message
    give = f"`docker service update --with-registry-auth {service}` or `shoal service refresh-auth {service}`"
    if auth is not None and isinstance(error, LoginBlocked):
        return f"{message}. Then run {give}"
    if auth is not None:
        return (
            f"{message}; the service's credential was refused and may have expired. Log in again, then run "
            f"{give}"
        )
    return f"{message}; the service was given no credential for this registry. Log in, then run {give}"
