"""Finds the images that a build names, each for the platform that the build needs."""

import asyncio
import re
from collections import defaultdict
from contextlib import ExitStack, suppress

from cluster.errors import Forbidden, ShoalError
from cluster.values.cluster_images import is_cluster_image, is_of_stack, pinned
from cluster.values.reference import Reference
from worker.build.options import BuildOptions, Reports
from worker.images.errors import NoSuchImage
from worker.images.model import Image
from worker.images.oci.manifest import Platform, host_platform, satisfies
from worker.images.private import may_use
from worker.images.progress import Progress
from worker.images.store import ImageStore
from worker.images.transfer.tag_checks import digests_in, follows_registry

_LIKE_AN_ID = re.compile(r"[0-9a-f]{1,11}")


class Bases:
    """Bases resolves each name once for one build, and keeps the images until `stack` closes."""

    def __init__(self, images: ImageStore, order: BuildOptions, reports: Reports, stack: ExitStack) -> None:
        self._images, self._order, self._reports, self._stack = images, order, reports, stack
        self._locks: defaultdict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._resolved: dict[tuple[str, str], Image] = {}

    async def resolve(self, name: str, platform: Platform) -> Image:
        """Return the node's image if it is for the platform, or else pull it. Raises ShoalError, OSError."""
        key = name, str(platform)
        async with self._locks[key]:
            if key not in self._resolved:
                with self._reports.loading(name) as progress:
                    kept = await self._kept(name, platform, progress)
                    self._resolved[key] = image = kept or await self._find(name, platform, progress)
                self._stack.enter_context(self._images.held(image))
        return self._resolved[key]

    def found(self) -> list[tuple[str, Image]]:
        """Return the names that were resolved, in order, with their images."""
        return [(key[0], self._resolved[key]) for key in sorted(self._resolved)]

    async def _kept(self, name: str, platform: Platform, progress: Progress) -> Image | None:
        """Return the image that the stack's earlier builds had for a name, if this node's is another."""
        owner = self._order.owner
        if owner is None or (base := owner.bases.get(name)) is None or not base.reference:
            return None
        if (local := self._local(name)) is not None and local.id == base.id:
            return None
        if self._local(base.reference) is None:  # the client may have to be asked, which is no failure
            await self._order.client.credentials(Reference.parse(base.reference).domain)
        try:
            return await self._find(base.reference, platform, progress)
        except ShoalError as error:
            self._reports.warn(f"the stack's last {name}, {base.reference}, can't be fetched: {error}")
            return None

    def _local(self, name: str) -> Image | None:
        """Return the node's image of a name. For a team, others' private images are not here."""
        owner = self._order.owner
        if owner and owner.team and is_cluster_image(name) and not is_of_stack(name, owner.stack):
            raise Forbidden(f"{name} is not an image of stack {owner.stack}")
        with suppress(NoSuchImage):
            image = self._images.get(unambiguous(name))
            if owner is None or not owner.team:
                return image
            # The steps of an admin's builds have no owner, and no name but their id.
            by_id = image.id.removeprefix("sha256:").startswith(unambiguous(name).removeprefix("sha256:"))
            if not by_id and may_use(image.private_to, owner.stack, lambda: (owner.stack,)):
                return image
        return None

    async def _find(self, name: str, platform: Platform, progress: Progress) -> Image:
        order, owner = self._order, self._order.owner
        local = self._local(name)
        fits = local is not None and is_for(local, platform)
        if of_cluster := pinned(name):
            if local is None:
                await self._images.copies.fetch(of_cluster)
            return self._images.get(of_cluster)
        if local is not None and fits and not order.pull:
            return local
        native = platform.architecture == host_platform().architecture
        reference, stack = Reference.parse(name), owner.stack if owner else ""
        if (
            local
            and fits
            and owner
            and not owner.admin
            and not reference.digest
            and not follows_registry(local, reference)
        ):
            self._reports.warn(f"{name} is not pulled: this node's image of that name is from no registry")
            return local
        auth = await order.client.credentials(reference.domain)
        node_login = not (owner and owner.team) or self._images.helpers.granted(stack, reference)
        try:
            # A name keeps its platform, and a new name is for this machine: containers use it, too.
            named = native if local is None else fits
            return await self._images.pull(
                name,
                auth=auth,
                platform=str(platform),
                progress=progress,
                named=named,
                stack=stack,
                node_login=node_login,
            )
        except ShoalError as error:
            if local is None or fits:
                raise
            problem = f"{name} on this node is for {_platform(local)}, not for {platform}"
            if order.pull or order.platform_given or not native:
                raise ShoalError(f"{problem}, and pulling it failed: {error}") from error
            self._reports.warn(f"{problem}; it is used because pulling failed: {error}")
            return local


def by_digest(name: str, image: Image) -> str:
    """Return the reference at which other nodes can pull this very image of a name, or ""."""
    with suppress(ShoalError):
        for digest in sorted(digests_in(image, Reference.parse(name))):
            return f"{re.sub(r':[^:/]*$', '', name)}@{digest.rpartition('@')[2]}"
    return ""


def unambiguous(name: str) -> str:
    """Return an image's name so that no id begins with it: `db` is a name, twelve hex digits may be an id."""
    return f"{name}:latest" if _LIKE_AN_ID.fullmatch(name) else name


def is_for(image: Image, platform: Platform) -> bool:
    """Return whether an image has a platform's architecture, in a variant that runs there."""
    own = _platform(image)
    if not own.architecture:
        return True
    same = (own.os, own.architecture) == (platform.os, platform.architecture)
    return same and (not own.variant or not platform.variant or satisfies(platform, own))


def _platform(image: Image) -> Platform:
    return Platform(image.config.architecture, image.config.os, image.config.variant)
