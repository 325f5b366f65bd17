"""Deletes images that no container uses."""

import errno
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from cluster.cancellation import whole
from cluster.errors import Conflict
from cluster.system.turns import Pace
from cluster.values.cluster_images import is_cluster_image
from cluster.values.reference import familiar
from worker.images.cluster_copies import ClusterCopies
from worker.images.errors import NoSuchImage
from worker.images.index import ImageIndex, nothing
from worker.images.model import Image, ImageUser, Removal, Users, nobody
from worker.images.oci.digest import short
from worker.images.removal import RemovalPlan, plan_everything, plan_removal, plan_unused_tags


class ImageRemover:
    """The remover deletes images, and the layers that only they had, from the index."""

    def __init__(self, index: ImageIndex, copies: ClusterCopies) -> None:
        self._index = index
        self._copies = copies

    async def remove(
        self, ref_or_id: str, *, users: Users = nobody, force: bool = False, wait: bool = True
    ) -> Removal:
        """Untag, and delete when no name is left. Raises NoSuchImage, and Conflict when containers (`users`)
        or other names stand against it. For `wait`, see `ImageIndex.sweep`."""
        plan = plan_removal(self._index.catalog, ref_or_id, list(users()), force)
        return await self._remove(plan, users, wait=wait)

    async def evict(self, image: Image, *, users: Users) -> Removal:
        """Delete an image with all its names. Raises NoSuchImage, and Conflict if it is in use, or has got
        other names since the caller judged it."""
        now = self._index.get(image.id)
        if (now.repo_tags, now.repo_digests) != (image.repo_tags, image.repo_digests):
            raise Conflict(f"conflict: unable to delete {short(image.id)} - its names have changed")
        return await whole(self._remove(plan_everything(self._index.catalog.find(image.id)), users))

    async def prune(
        self,
        *,
        users: Users = nobody,
        dangling: bool = True,
        filters: Mapping[str, Sequence[str]] | None = None,
    ) -> Removal:
        """Delete images that no container uses: those without a name, or all with `dangling=False`,
        which also takes the tags that no container names from the others.

        Cancelled, it stops between two images.
        """
        used: dict[str, list[ImageUser]] = {}
        for user in users():
            used.setdefault(user.image_id, []).append(user)
        plans = [
            plan_unused_tags(record, used[image.id]) if image.id in used else plan_everything(record)
            async for image in Pace().each(await self._index.listed(filters))
            if image.dangling or not dangling
            if (record := self._index.catalog.get(image.id)) is not None
        ]
        removals = []
        for plan in (plan for plan in plans if plan.delete or plan.names):
            with suppress(Conflict, NoSuchImage):  # somebody has come to use it meanwhile, or removed it
                removals.append(await whole(self._remove(plan, users)))
        steps = tuple(step for removal in removals for step in removal.steps)
        return Removal(steps, sum(removal.reclaimed for removal in removals))

    async def forget_steps(self, kept: Collection[str], users: Users = nobody) -> int:
        """Delete build step images, except `kept` and those in use; return the bytes freed."""

        def unneeded() -> set[str]:
            steps = {record.id for record in self._index.catalog.all() if record.step}
            return steps - {*kept, *self._index.in_use, *(user.image_id for user in users())}

        if not (chosen := unneeded()):
            return 0

        def change() -> None:
            for image_id in chosen & unneeded():  # some may have been tagged, used or deleted meanwhile
                self._index.catalog.drop(image_id)
                self._index.documents.pop(image_id, None)

        before = self._index.disk_usage()
        await self._index.change(change, then=self._index.sweep_configs)
        await self._index.sweep()
        return before - self._index.disk_usage()

    async def _remove(self, plan: RemovalPlan, users: Users, *, wait: bool = True) -> Removal:
        def change() -> None:
            if (record := self._index.catalog.get(plan.image_id)) is None:
                raise NoSuchImage(plan.image_id)
            if plan.delete and not {*record.tags, *record.digests} <= {*plan.names}:
                raise Conflict(
                    f"conflict: unable to delete {short(plan.image_id)} - it has just got another name"
                )
            if held := self._copies.held.intersection(plan.names):
                raise Conflict(
                    f"conflict: unable to delete {short(plan.image_id)} (cannot be forced) - this node holds "
                    f"it for the cluster as {min(held)}, until no service or rollback needs it"
                )
            # Looked at again in the moment of the deletion: a container may have been made meanwhile.
            if plan.delete and (
                self._index.in_use[plan.image_id] or any(user.image_id == plan.image_id for user in users())
            ):
                raise Conflict(
                    f"conflict: unable to delete {short(plan.image_id)} - a container is being made of it"
                )
            for name in plan.names:
                self._index.catalog.unname(plan.image_id, name)
            if plan.delete:
                self._index.catalog.drop(plan.image_id)
                self._index.documents.pop(plan.image_id, None)

        before = {layer.diff_id: layer.size for layer in self._index.layers.all()}
        steps = [("Untagged", familiar(name)) for name in plan.names]
        told = {**self._index.labels(plan.image_id), "name": plan.image_id}

        def clean() -> None:
            self._index.config_path(plan.image_id).unlink(missing_ok=True)
            self._index.statements.sweep(self._index.origins())

        saved = True
        try:
            await self._index.change(change, then=clean if plan.delete else nothing)
        except OSError as error:
            if not plan.delete or error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            # On a full disk the files go first. A daemon that finds an image without them forgets it.
            async with self._index.changing:
                change()
                await self._index.threads.run(clean)
            saved = False
        if any(map(is_cluster_image, plan.names)):
            self._copies.removed()
        for name in plan.names:
            self._index.notice("untag", plan.image_id, {**told, "name": familiar(name)})
        if plan.delete:
            self._index.notice("delete", plan.image_id, told)
        if not plan.delete:
            return Removal(tuple(steps))
        gone = await self._index.sweep(wait=wait or not saved)
        if not saved:
            with suppress(OSError):  # the next change saves it, too
                await self._index.change(nothing)
        steps += [("Deleted", plan.image_id), *(("Deleted", diff_id) for diff_id in reversed(gone))]
        return Removal(tuple(steps), sum(before.get(diff_id, 0) for diff_id in gone))
