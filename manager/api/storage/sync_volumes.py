"""/shoal/volumes/{name}/resize, …/verify and …/repair record what a sync volume's nodes then carry out."""

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, NotFound
from cluster.objects import Node
from cluster.objects.replicated_volume import Mirror, ReplicatedVolume, Verification
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import FOLDER, volume_size
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import confirm
from manager.replicated_volumes.nodes import host, reached
from manager.replicated_volumes.sync_admission import check_size
from manager.replicated_volumes.sync_records import repaired
from manager.store import Transaction, View


class _ResizeRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The body has the size as the option `size` takes it, as in 20g."""

    size: str


@documented(body=_ResizeRequest, returns=Json)
async def resize(request: web.Request) -> web.Response:
    """Grow a replicated volume, or give an async one its first size.

    The response has the new `Size` in bytes; the nodes grow the volume afterwards.
    """
    size = volume_size((await body(request, _ResizeRequest)).size)
    await confirm(request)  # with the same size there is no write that would confirm the state

    def write(tx: Transaction) -> None:
        known = tx.get(ReplicatedVolume, request.match_info["name"])
        if known is not None and not known.removed and known.sync is None:
            tx.update(_with_capacity(known, size))
            return
        volume, mirror = _existing(tx, request.match_info["name"])
        check_size(replace(volume, sync=replace(mirror, size=_reached(volume.node_id, mirror))), size)
        if size != mirror.size:
            tx.update(replace(volume, sync=replace(mirror, size=size)))

    await writes(request).update_retrying(write)
    return answer({"Size": size})


@documented(returns=Json)
async def verify(request: web.Request) -> web.Response:
    """Compare the two copies of a sync volume, block by block.

    The response says in `AskedAt` when the verification was asked for; one that is running goes on.
    """
    await confirm(request)

    def write(tx: Transaction) -> int:
        volume, mirror = _existing(tx, request.match_info["name"])
        if not mirror.in_sync:
            raise Conflict(
                f"volume {volume.id} has no secondary in sync: try again when both copies are in sync"
            )
        if mirror.verification is not None and not mirror.verification.ended_at:
            return mirror.verification.asked_at
        known = mirror.verification.different if mirror.verification else 0
        asked = Verification(asked_at=request.app[ACCESS].clock.now(), different=known)
        tx.update(replace(volume, sync=replace(mirror, verification=asked)))
        return asked.asked_at

    return answer({"AskedAt": rfc3339(await writes(request).update_retrying(write))})


@documented(returns=Json)
async def repair(request: web.Request) -> web.Response:
    """Replace the secondary's copy of a sync volume, which differs, by the primary's.

    The former copy is set aside. The response names its node in `Secondary`.
    """
    await confirm(request)

    def write(tx: Transaction) -> str:
        volume, mirror = _existing(tx, request.match_info["name"])
        last, nodes = mirror.verification, tx.by_id(Node)
        if last is None or not last.different or not last.ended_at:
            raise Conflict(
                f"there is nothing to repair: no completed `shoal volume verify {volume.id}` has found a "
                "difference between the copies"
            )
        up = reached(nodes, volume.node_id) and reached(nodes, mirror.secondary)
        if not (up and mirror.in_sync) or mirror.unusable or mirror.unheard:
            raise Conflict(f"volume {volume.id} needs both nodes up and in sync: try again when they are")
        tx.update(repaired(volume, request.app[ACCESS].clock.now()))
        return host(nodes, mirror.secondary)

    return answer({"Secondary": await writes(request).update_retrying(write)})


def _with_capacity(volume: ReplicatedVolume, size: int) -> ReplicatedVolume:
    check_size(volume, size)
    if volume.plain or volume.storage == FOLDER:
        raise Conflict(
            f"volume {volume.id} is a plain folder, which has no size limit. To set one, remove the option "
            f"storage=folder, stop the volume's service, and run `shoal volume convert {volume.id}`"
        )
    return replace(volume, capacity=size)


def _reached(primary: str, mirror: Mirror) -> int:
    """Return the largest size that the device may have. A user may take back what a node had no room for."""
    rooms = [mirror.rooms.get(primary, mirror.size)]
    if mirror.in_sync:
        rooms.append(mirror.rooms.get(mirror.secondary, mirror.size))
    return min(mirror.size, max(mirror.grown, min(rooms)))


def _existing(view: View, name: str) -> tuple[ReplicatedVolume, Mirror]:
    volume = view.get(ReplicatedVolume, name)
    if volume is None or volume.removed:
        raise NotFound(f"replicated volume {name} not found: `shoal volume ls` shows them")
    if volume.sync is None:
        raise Conflict(f"volume {name} has replication=async, but this command requires replication=sync")
    return volume, volume.sync
