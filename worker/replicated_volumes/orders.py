"""The node that has a replicated volume's data carries out users' operations on it."""

from pathlib import Path

from msgspec.structs import replace

from cluster.errors import Conflict, NotFound, ShoalError
from cluster.objects.restore import Earlier
from cluster.seams import Clock
from cluster.volumes import calls
from cluster.volumes.replicated import DRIVER, IMAGE, Replace, Replaced, options
from worker.replicated_volumes import archive, disk
from worker.replicated_volumes.contents import Contents, new_set_aside
from worker.replicated_volumes.copying.link import Done, Link, Order
from worker.replicated_volumes.local import LocalVolumes, blocking, minding_room
from worker.replicated_volumes.managers import Managers
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.point_in_time import PointInTimeViews
from worker.replicated_volumes.replacements import reason_of
from worker.replicated_volumes.state import State


class Orders:
    """This class implements users' orders. Only `discard` deletes data that exists nowhere else."""

    def __init__(
        self,
        local: LocalVolumes,
        managers: Managers,
        ownership: Ownership,
        moments: PointInTimeViews,
        clock: Clock,
    ) -> None:
        self._local, self._managers, self._ownership = local, managers, ownership
        self._moments, self._clock = moments, clock

    async def export(self, link: Link, name: str, order: Order) -> Done:
        """Send a tar of the present data as it is at one moment, or of what was set aside."""
        if order.set_aside:
            folder = (await self._local.open(name)).path_of(order.set_aside)
            await archive.write(folder, link)
            return Done()
        from worker.replicated_volumes.captures import Captures

        await self._ownership.confirm(name)
        await self._ownership.present(name)  # which refuses a local volume of that name
        await Captures(self._local, self._moments, self._clock, self._ownership).as_archive(link, name)
        return Done()

    async def import_(self, link: Link, name: str, order: Order) -> Done:
        """Put the files of a tar in the volume's place."""
        async with self._local.lock(name):
            said = await self._ask(name, order)
            new = not self._local.driver(name)
            given = {} if options(order.options).size else order.options  # a backup's, of before a conversion
            contents = await self._local.create(name, order.labels, given)
            try:
                await _settle(contents)
                if contents.is_empty() and not said.plain:
                    await self._local.try_image(name)
                staged = await blocking(contents.stage)
                await blocking(contents.fit)
                link.watch = minding_room(contents)
                await link.send_message(Done())  # only now is the archive sent
                warnings = await archive.read(link, staged)
                await blocking(contents.check_fits, staged, said.capacity)
            except BaseException:
                await (self._local.remove(name) if new else blocking(contents.unstage))
                raise
            return replace(await self._replace(name, contents, staged, order), warnings=warnings)

    async def restore(self, link: Link, name: str, order: Order) -> Done:
        """Put data that was set aside in the volume's place."""
        async with self._local.lock(name):
            contents = await self._local.open(name)
            source = contents.path_of(order.set_aside)
            await blocking(contents.check_fits, source, (await self._ask(name, order)).capacity)
            return await self._replace(name, contents, source, order)

    async def put_back(self, link: Link, name: str, order: Order) -> Done:
        """Give the volume the data that it had before a write."""
        async with self._local.lock(name):
            if not self._local.driver(name) and order.earlier is not Earlier.FILES:
                return Done(unchanged=True)
            contents = await self._local.open(name)
            await _settle(contents)
            if await blocking(contents.journal.is_put_back, order):  # the managers may not have heard of it
                await self._commit(name, order)
                return Done(contents.journal.kept(order))
            if not await blocking(contents.journal.was_replaced, order):
                return Done(unchanged=True)
            try:
                source = contents.path_of(order.set_aside)
            except NotFound:  # the volume was empty
                source = await blocking(contents.stage)
            return await self._replace(name, contents, source, order)

    async def discard(self, link: Link, name: str, order: Order) -> Done:
        """Remove data that was set aside."""
        async with self._local.lock(name):
            contents = await self._local.open(name)
            await blocking(contents.discard, order.set_aside)
            await blocking(contents.unstage)
        return Done()

    async def convert(self, link: Link, name: str, order: Order) -> Done:
        """Make a local volume a replicated one, and move a plain folder into a disk image."""
        async with self._local.lock(name):
            volume, plain = self._local.store.get(name), options(order.options).plain
            if volume.mount_options:
                raise Conflict(
                    f"volume {name} mounts {volume.options['device']}: export and import its files"
                )
            asked = Replace(
                name, order.ticket, new=True, user=order.user, options=order.options, labels=volume.labels
            )
            self._check_idle(name)
            await calls.REPLACE(self._managers, asked)
            self._check_idle(name)
            writers = self._local.writers(name)
            if volume.driver != DRIVER:
                self._local.store.convert(name, order.options)
                said = await calls.REPLACE(self._managers, replace(asked, commit=True))
                await self._ownership.own(name, said.generation)
            contents = await self._local.open(name)
            if contents.storage == IMAGE or plain:
                return Done()
            if why := disk.lacking():
                if volume.driver == DRIVER:
                    raise Conflict(f"volume {name} stays in a plain folder: on its node, {why}")
                return Done()
            try:
                await writers.check()
                await blocking(contents.pack)
            except (ShoalError, OSError) as error:
                raise Conflict(
                    f"volume {name} is replicated, but stays in a plain folder: {error}"
                ) from error
        return Done()

    async def _ask(self, name: str, order: Order, *, commit: bool = False) -> Replaced:
        self._check_idle(name)
        asked = Replace(name, order.ticket, commit, order.force, user=order.user, options=order.options)
        return await calls.REPLACE(self._managers, replace(asked, labels=order.labels))

    async def _replace(self, name: str, contents: Contents, source: Path, order: Order) -> Done:
        """First the node, then the managers. If they never hear of it, the owner has the new data all the
        same; any other node sets it aside."""
        try:
            said = await self._ask(name, order)
        except BaseException:
            await blocking(contents.unstage)
            raise
        keep = not (said.spare and (contents.state.role == "copy" or contents.state.for_image))
        state = contents.state if contents.state.role == "present" and not said.spare else State()
        journal, now = contents.journal, self._clock.now()
        planned = await blocking(journal.plan, order, contents.data, source, now)
        if not keep:
            planned = replace(planned, keeps=False, had_files=bool(journal.kept(order)))
        if order.stamp:
            await blocking(journal.begin, planned, await blocking(contents.identity, source))
        old = replace(new_set_aside(reason_of(order), now), id=planned.aside)
        await blocking(contents.swap, source, old, state, keep=planned.keeps)
        await blocking(journal.commit)
        await self._commit(name, order)
        return Done(journal.kept(order, planned))

    async def _commit(self, name: str, order: Order) -> None:
        said = await self._ask(name, order, commit=True)
        await self._ownership.own(name, said.generation)

    def _check_idle(self, name: str) -> None:
        if self._local.driver(name) and (running := self._local.running(name)):
            raise Conflict(
                f"volume {name} is in use by container {running[0][:12]}: stop it, or scale its service to 0"
            )


async def _settle(contents: Contents) -> None:
    await blocking(
        contents.journal.settle,
        contents.identity,
        lambda pending: contents.take_back(pending.aside, pending.source),
    )
