"""Lets a manager list, read and write the volumes of all nodes, as `shoal volume export` and `import` do."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import PurePosixPath

from msgspec.structs import replace

from cluster.errors import Conflict, NotFound, ShoalError, Unavailable
from cluster.objects.restore import CopyOrder
from cluster.volumes import calls
from cluster.volumes.backup import (
    ClaimedData,
    Held,
    Host,
    RestoredCopy,
    Room,
    Survey,
    VolumeSource,
    VolumeTarget,
)
from cluster.volumes.replicated import DRIVER, Locate, Located, Named
from cluster.volumes.set_aside import copy_name
from shoal.backup import own_node
from shoal.backup.coverage import UNUSED, volumes_of
from shoal.backup.node import ThisNode
from worker.api.caller import ASKS
from worker.replicated_volumes.copying.link import HELLO, Done, Link, Order, linked
from worker.replicated_volumes.copying.pipes import PIECE

_NODES_AT_ONCE = 8
_HELLO_SECONDS = 30.0
_REPORT_SECONDS, _POLL_SECONDS = 60.0, 0.25
_LIST = Order("list-local")


async def list_volumes(node: ThisNode) -> list[VolumeSource]:
    """Return all replicated volumes, and the named local volumes that are or were in use.

    Raises ShoalError.
    """
    return [each for each in volumes_of(*await ask_nodes(node)) if each.left_out != UNUSED]


async def claimed_data(node: ThisNode) -> tuple[ClaimedData, ...]:
    """Return the volumes and bind-mounted folders that the managers have recorded as some replica's data.

    Such a replica does not start without that data. Raises ShoalError.
    """
    return (await _survey(node)).claimed


async def held_volumes(node: ThisNode) -> dict[str, Held]:
    """Return all named local volumes of the nodes that answer, by node id. Raises ShoalError."""
    return (await ask_nodes(node))[1]


async def ask_nodes(node: ThisNode) -> tuple[Survey, dict[str, Held]]:
    """Return the managers' list of nodes and volumes (`Survey`), and each node's own volume list, by node id.

    A node that does not answer has no list, and its entry in the survey gets the error as its `problem`.
    """
    survey, turns, held = await _survey(node), asyncio.Semaphore(_NODES_AT_ONCE), {}

    async def ask(host: Host) -> Host:
        if host.problem:
            return host
        try:
            async with turns, ordered(node, Located(host.node_id, host.hostname), "", _LIST) as link:
                held[host.node_id] = await link.hear(Held)
        except ShoalError as error:
            return replace(host, problem=str(error))
        return host

    return replace(survey, hosts=tuple(await asyncio.gather(*map(ask, survey.hosts)))), held


async def read_volume(node: ThisNode, source: VolumeSource) -> AsyncGenerator[bytes, None]:
    """Yield a tar archive of a volume as it is at one moment.

    Raises ShoalError if the archive is incomplete.
    """
    if why := source.problem or source.left_out:
        raise Unavailable(why)
    there, order = Located(source.node_id, source.hostname), Order("read-local")
    if source.driver == DRIVER:
        there = await calls.LOCATE(node.volumes.managers, Locate(source.name, "export"))
        order = Order("export")
    async with ordered(node, there, source.name, order) as link:
        async for piece in link:
            yield piece
        await link.ended()


async def write_volume(node: ThisNode, target: VolumeTarget, chunks: AsyncIterator[bytes]) -> Done:
    """Replace a volume's data by the tar archive in `chunks`. Raises ShoalError.

    If `chunks` raises an error, nothing is replaced. The earlier data is not deleted, and the result's
    `set_aside` says where it is: an id for a replicated volume, the name of another volume on the same node
    for a local volume, or "" if there was no data.
    """
    order = Order("write-local", force=target.force, options=target.options, labels=target.labels)
    order = replace(order, seeded=target.seeded, stamp=target.stamp)
    if target.driver == DRIVER:
        asked = Locate(target.name, "import", options=target.options)
        there = await calls.LOCATE(node.volumes.managers, asked)
        order = replace(order, action="import")
    else:
        there = _named(await _survey(node), target)
        order = await _for_local_copy(node, there, target, order)
    async with ordered(node, there, target.name, order) as link:
        await link.hear(Done)
        async for chunk in chunks:
            for start in range(0, len(chunk), PIECE):
                try:
                    await link.send(chunk[start : start + PIECE])
                except OSError:
                    await link.ended()  # the node's reason says more
                    raise
        with suppress(OSError):
            await link.end()
        done = await link.hear(Done)
        await link.ended()
    if (mark := order.mark) is not None:
        await _await_report(node, there, target.name, lambda reported: reported >= mark.generation)
    return done


async def put_back(node: ThisNode, target: VolumeTarget, copy: CopyOrder) -> Done:
    """Undo a write to a volume: put the set-aside data that `copy` names back in place. Raises ShoalError.

    The result's `set_aside` says where the displaced data now is, as for `write_volume`.
    """
    order = Order("put-back", stamp=target.stamp, set_aside=copy.stamp, earlier=copy.earlier, keep=copy.keep)
    if target.driver == DRIVER:
        there = await calls.LOCATE(node.volumes.managers, Locate(target.name, "restore"))
    else:
        there = _named(await _survey(node), target)
        order = await _for_local_copy(node, there, target, order)
    async with ordered(node, there, target.name, order) as link:
        done = await link.hear(Done)
        await link.ended()
    if target.driver != DRIVER and not done.unchanged:
        await _await_report(node, there, target.name, lambda reported: reported == done.generation)
    return done


async def discard(node: ThisNode, name: str, copy: CopyOrder) -> None:
    """Delete the earlier data that was set aside when the volume `name` was replaced. Raises ShoalError."""
    if copy.node_id:
        there = _named(await _survey(node), VolumeTarget(name=name, hostname=copy.node_id))
        name, order = copy_name(name, copy.stamp), Order("remove-local")
    else:
        there = await calls.LOCATE(node.volumes.managers, Locate(name, "discard", copy.stamp))
        order = Order("discard", set_aside=copy.stamp)
    async with ordered(node, there, name, order) as link:
        await link.hear(Done)
        await link.ended()


async def _for_local_copy(node: ThisNode, there: Located, target: VolumeTarget, order: Order) -> Order:
    """Return `order`, a request to write a local volume, with details from the managers. Raises ShoalError.

    The order gets the *mark* for the new data: the label by which the managers recognize a replica's data
    (`manager.data`). If the volume is restored under a new name, and a service defines driver options for the
    new name, the order gets those options too. Raises Conflict if the `device` path in those options overlaps
    the original volume's device on the same node.
    """
    known = await calls.COPY_MARKS(
        node.volumes.managers, RestoredCopy(target.name, there.node_id, target.origin)
    )
    if target.original_device is not None and known.options:
        device, original = PurePosixPath(known.options["device"]), PurePosixPath(target.original_device)
        overlaps = bool(target.original_device) and (
            device.is_relative_to(original) or original.is_relative_to(device)
        )
        if overlaps and target.origin in (there.hostname, there.node_id):
            raise Conflict(
                f"a service defines volume {target.name} with the device {device}, which overlaps the files "
                "of the original volume. Choose another name for the copy"
            )
        order = replace(order, options=known.options)
    return replace(order, mark=known.new, unmarked=known.refused)


async def _await_report(node: ThisNode, there: Located, name: str, is_new: Callable[[int], bool]) -> None:
    """Wait until the node `there` has reported the new mark of its volume `name` to the managers.

    A mark is the label by which the managers recognize a replica's data (`manager.data`). The restore must
    wait, because the managers copy the reported mark into their record of which data each replica needs.

    `is_new` gets the generation of the reported mark (0 without a mark), and says whether it is the awaited
    one. Raises Unavailable on a timeout.
    """
    copy = RestoredCopy(name, there.node_id)
    with suppress(TimeoutError):
        async with asyncio.timeout(_REPORT_SECONDS):
            while True:
                reported = (await calls.COPY_MARKS(node.volumes.managers, copy)).reported
                if is_new(reported.generation if reported is not None else 0):
                    return
                await asyncio.sleep(_POLL_SECONDS)
    raise Unavailable(f"{there.hostname} has written the volume, but has not reported it to the managers")


async def room_for(node: ThisNode, target: VolumeTarget) -> Room | None:
    """Ask how much disk space is free where a volume would be written.

    Return None if the node does not answer.
    """
    order = Order("room-local", options=target.options, labels=target.labels)
    with suppress(ShoalError):
        if target.driver == DRIVER:
            asked = Locate(target.name, "import", options=target.options)
            there = await calls.LOCATE(node.volumes.managers, asked)
        else:
            there = _named(await _survey(node), target)
        if target.original_device is not None:
            try:
                order = await _for_local_copy(node, there, target, order)
            except Conflict as overlap:
                return Room(obstacle=str(overlap))
        async with ordered(node, there, target.name, order) as link:
            room = await link.hear(Room)
        return replace(room, hostname=there.hostname) if target.driver == DRIVER else room
    return None


async def _survey(node: ThisNode) -> Survey:
    return await calls.SURVEY(node.volumes.managers, Named(""))


def _named(survey: Survey, target: VolumeTarget) -> Located:
    named = [
        each for each in survey.hosts if (target.node_id or target.hostname) in (each.hostname, each.node_id)
    ]
    ready = [each for each in named if not each.problem]
    if not named:
        raise NotFound(f"volume {target.name}: the cluster has no node {target.hostname}")
    if len(ready) != 1:
        why = "several nodes have that name" if ready else named[0].problem
        raise Conflict(f"volume {target.name} can't be written on {target.hostname}: {why}")
    return Located(ready[0].node_id, ready[0].hostname)


@asynccontextmanager
async def ordered(node: ThisNode, there: Located, name: str, order: Order) -> AsyncIterator[Link]:
    """Connect to the node `there`, send it the request `order` for a volume, and yield the connection.

    `name` is the volume's name. Raises ShoalError.
    """
    connection = node.volumes.managers.copy(name, there.node_id, address=there.address)
    if order.action == "capture" and (own := node.membership()) and own.node_id == there.node_id:
        connection = own_node.stream_to(node.volumes, own.node_id, name)
    async with connection as stream:
        frames, hello = aiter(stream), b""
        with suppress(TimeoutError):
            async with asyncio.timeout(_HELLO_SECONDS):
                hello = await anext(frames, b"")
        if hello != HELLO:
            raise Unavailable(f"{there.hostname} does not answer")
        async with linked(stream, frames) as link:
            try:
                await link.send_message(replace(order, ticket=there.ticket, sync=there.sync, user=ASKS.get()))
                yield link
            except ConnectionError as error:
                raise Unavailable(f"the connection to {there.hostname} was lost") from error
