"""Shares registry logins among the services of a stack, including services that have been removed. Pure."""

from collections.abc import Iterable
from itertools import islice

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.objects import Service, Stack
from cluster.objects.stacks.images import RemovedImage
from cluster.rbac import Caller, UserRole
from cluster.spec.image_names import repository_of
from cluster.values.logins import bound, login_for, registry_in, unchained
from manager.deployments.images.in_force import last_digest
from manager.deployments.images.running import with_image
from manager.orchestrator.jobs.job import is_job
from manager.rbac import check_changes
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.service_keys import login_key

_MAX_HOLDERS = 10
"""The most services whose logins are collected for a repository, and again for its registry.

A small number suffices, because most services of a stack have the same login.
"""
_MAX_REMOVED_BYTES = 128 << 10


def stored_login(service: Service | None, image: str) -> str:
    """Return a service's stored logins for the registry of `image`, as one encoded string, or ""."""
    if service is None or not service.registry_auth:
        return ""
    chains = (bound(service.registry_auth, service.spec.task_template.image), *service.former_logins)
    return next((chain for chain in chains if login_for(chain, image)), "")


def has_logins(view: View, stack: str) -> bool:
    """Return False if the stack certainly has no stored registry logins, and True if it may have some.

    The check is cheap enough to run on every write.
    """
    stored = view.get(Stack, stack)
    return bool(stored and stored.removed_images) or any(view.services_with(login_key(stack)))


def pooled_logins(view: View, user: Caller, stack: str, image: str) -> tuple[str, ...]:
    """Return the registry logins stored in the stack that `user` may use to pull `image`.

    Each login is stored with a service. Who may use it depends on who may change that service's image:

    - If any user with the role DEPLOYER for the stack may, all of the stack's users get the login, for all
      images in its registry.
    - Otherwise only the users who may change the image get the login, and only for the service's own
      repository. Once such a service has been removed, only admins do.
    """
    if not (
        stack and has_logins(view, stack) and user.may_use(stack) and (repository := repository_of(image))
    ):
        return ()
    chains: list[str] = []
    for source, borrower in ((repository, user), (registry_in(image), _team(stack))):
        for holder in islice(view.services_with(login_key(stack, source)), _MAX_HOLDERS):
            chain = stored_login(holder, image)
            if chain not in chains and _may_use(view, borrower, holder):
                chains.append(chain)
    for removed in reversed(read_stack(view, stack).removed_images.values()):
        if removed.is_shared or (user.may(UserRole.ADMIN) and repository_of(removed.image) == repository):
            chains.append(removed.registry_auth)
    return tuple(dict.fromkeys(login for chain in chains for login in unchained(chain, image)))


def remember_images(tx: Transaction, name: str, services: Iterable[Service]) -> None:
    """Save the digests and logins of `services`, which are about to be removed, in the stack called `name`.

    A later deployment reuses them. Nothing is saved if the stack has no releases.
    """
    if not name or not tx.deployments_of(name):
        return
    stack = read_stack(tx, name)
    removed = dict(stack.removed_images)
    for service in services:
        template = service.spec.task_template
        login = stored_login(service, template.image)
        writes = any(mount.type != "tmpfs" and not mount.read_only for mount in template.mounts)
        has_data = writes and not is_job(service)
        removed.pop(service.spec.name, None)
        digest = last_digest(tx, service, has_data=has_data)
        if repository_of(template.image) and (login or digest):
            is_shared = bool(login) and _may_use(tx.base, _team(name), service)
            removed[service.spec.name] = RemovedImage(
                image=template.image,
                digest=digest,
                index=tx.index,
                has_data=has_data,
                registry_auth=login,
                is_shared=is_shared,
            )
    while sum(len(each.image) + len(each.registry_auth) for each in removed.values()) > _MAX_REMOVED_BYTES:
        del removed[next(iter(removed))]
    if removed != stack.removed_images:
        write_stack(tx, replace(stack, removed_images=removed))


def forget_removed_logins(tx: Transaction, name: str) -> None:
    """Delete the registry logins that stack `name` has saved from its removed services."""
    stack = read_stack(tx, name)
    if stack.removed_images:
        removed = {key: replace(each, registry_auth="") for key, each in stack.removed_images.items()}
        write_stack(tx, replace(stack, removed_images=removed))


def _team(stack: str) -> Caller:
    return Caller(role=UserRole.DEPLOYER, stacks=(stack,))


def _may_use(view: View, user: Caller, holder: Service) -> bool:
    """Return whether the user may change the image of the service `holder`.

    Such a user could already pull other images with that service's login, so sharing the login grants nothing
    new.
    """
    template = holder.spec.task_template
    other_image = f"{repository_of(template.image)}:{holder.id}"
    spec = replace(holder.spec, task_template=with_image(template, other_image))
    trial = Transaction(view)
    trial.update(replace(holder, spec=spec))
    try:
        check_changes(trial, user)
    except ShoalError:
        return False
    return True
