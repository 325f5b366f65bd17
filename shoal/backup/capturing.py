"""The manager's side of a capture: asks a node to read a group of volumes, and stores what the node sends.

`cluster.volumes.capture` defines the protocol.
"""

import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import Conflict, ShoalError
from cluster.volumes import calls
from cluster.volumes.backup import VolumeSource
from cluster.volumes.capture import Captured, Group, Groups, Rank, Step
from cluster.volumes.replicated import DRIVER, Locate, Located
from manager.backup.manifest import Layers, Stored, VolumePart
from shoal.backup.node import ThisNode
from shoal.backup.restic_process import ResticError
from shoal.backup.storing import Destination
from shoal.backup.volumes import ordered, read_volume
from worker.replicated_volumes.copying.link import Link, Order


@dataclass(frozen=True, eq=False)
class GroupCapture:
    """A callable that backs up volumes of one node which must be read at the same moment."""

    node: ThisNode
    volumes: Mapping[str, VolumeSource]
    rank: Rank

    async def __call__(self, parts: Sequence[VolumePart], destination: Destination) -> list[VolumePart]:
        """Capture and store the volumes of `parts`. Return the parts with snapshots and times filled in.

        Raises ShoalError, OSError.
        """
        first = self.volumes[parts[0].name]
        destination.culprit, there = first.name, Located(first.node_id, first.hostname)
        if first.driver == DRIVER:
            there = await calls.LOCATE(self.node.volumes.managers, Locate(first.name, "export"))
            if there.sync:  # a sync volume is exported as one archive, not captured
                begun = destination.now()
                stored = await destination.store(f"{first.name}.tar", read_volume(self.node, first))
                return [replace(parts[0], stored=stored, time=begun)]
        async with ordered(self.node, there, first.name, Order("capture")) as link:
            await link.send_message(Group(tuple(each.name for each in parts)))
            return await receive(link, parts, destination)


async def captures_of(node: ThisNode, volumes: Sequence[VolumeSource]) -> list[GroupCapture]:
    """Return, in the order of `volumes`, the `GroupCapture` that backs up each volume.

    Volumes that one container writes share the same object, so that they are read as of one moment.
    """
    on_node: dict[str, dict[str, VolumeSource]] = defaultdict(dict)
    for each in volumes:
        on_node[each.node_id][each.name] = each
    shared = {}
    for node_id, own in on_node.items():
        for group in await _groups(node, node_id, own) if node_id else ():
            capture = GroupCapture(
                node, {name: own[name] for name in group.volumes if name in own}, group.rank
            )
            shared.update({(node_id, name): capture for name in capture.volumes})
    return [
        shared.get((each.node_id, each.name)) or GroupCapture(node, {each.name: each}, Rank.FILES)
        for each in volumes
    ]


async def _groups(node: ThisNode, node_id: str, volumes: Mapping[str, VolumeSource]) -> tuple[Group, ...]:
    """Ask a node which of its volumes must be captured together. Return () if the node does not answer.

    The error is ignored here, because reading the node's volumes will fail too, and that failure is reported.
    """
    there = Located(node_id, next(iter(volumes.values())).hostname)
    with contextlib.suppress(ShoalError):
        async with ordered(node, there, "", Order("group")) as link:
            await link.send_message(Group(tuple(volumes)))
            return (await link.hear(Groups)).groups
    return ()


async def receive(link: Link, parts: Sequence[VolumePart], destination: Destination) -> list[VolumePart]:
    """Store the streams that a node sends during a capture, and return `parts` with the results filled in.

    Raises ShoalError, OSError.
    """
    named = {each.name: each for each in parts}
    streams: dict[str, list[Stored]] = defaultdict(list)
    earlier: dict[str, VolumePart | None] = {}
    while (step := await link.hear(Step)).kind != "done":
        name = destination.culprit = named.get(step.volume, parts[0]).name
        if step.kind == "earlier":
            earlier[name] = await _send_index(link, named[name].key, destination)
        elif step.kind != "failed":
            suffix = {"all": "tar", "index": "index"}.get(step.kind, f"{step.kind}.tar")
            streams[name].append(await destination.store(f"{name}.{suffix}", _stream(link)))
    results = {each.volume: each for each in step.results}
    return [
        _with_result(part, results[name], streams[name], earlier.get(name), destination.now())
        for name, part in named.items()
    ]


async def _send_index(link: Link, key: str, destination: Destination) -> VolumePart | None:
    earlier = await destination.earlier.of(key)
    if earlier is not None:
        try:
            async with contextlib.aclosing(destination.repository.verified(earlier.stored)) as pieces:
                async for piece in pieces:
                    await link.send(piece)
        except ResticError as error:
            destination.earlier.note(key, None)
            raise Conflict(f"the index of its last backup can't be read: {error}") from error
    await link.end()
    return earlier


async def _stream(link: Link) -> AsyncIterator[bytes]:
    async for piece in link:
        yield piece
    await link.ended()


def _with_result(
    part: VolumePart, result: Captured, streams: Sequence[Stored], earlier: VolumePart | None, now: int
) -> VolumePart:
    reused = [earlier.layers.archives[at] for at in result.reused] if earlier and earlier.layers else []
    return replace(
        part,
        time=now - result.age,
        stored=streams[-1],
        layers=Layers((*reused, *streams[:-1]), result.size) if len(streams) > 1 else None,
        inconsistent=result.inconsistent,
        near_limit=result.near_limit,
        seeded=result.seeded,
    )
