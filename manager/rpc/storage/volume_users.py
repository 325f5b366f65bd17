"""Answers users' requests, sent by nodes, to mount, replace, remove or inspect a volume."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body
from cluster.errors import Forbidden
from cluster.objects import ReplicatedVolume
from cluster.objects.formats import REPLICATED_VOLUMES, VOLUME_IMAGES
from cluster.volumes.replicated import (
    Folder,
    Locate,
    Mounted,
    Mounting,
    Named,
    Replace,
    Replaced,
    Status,
    Storage,
    options,
)
from cluster.volumes.sync import Refill, Refilling
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.replicated_volumes import operations
from manager.replicated_volumes.status import status
from manager.replicated_volumes.survey import survey
from manager.replicated_volumes.sync_admission import check_possible, check_replication, check_size
from manager.replicated_volumes.tickets import check_ticket, ticket
from manager.rpc.storage import volume_records as records
from manager.store import Transaction
from manager.store.format import allows, check_allows


async def mount(request: web.Request) -> web.Response:
    """Tell a node whether it may mount a volume, and create the volume if asked to (POST …/mount)."""
    asked, node_id, access = await body(request, Mounting), request.match_info["node_id"], request.app[ACCESS]
    view = await access.confirmed()
    volume = view.get(ReplicatedVolume, asked.volume)
    if volume is not None and operations.exists(volume):
        if asked.options and not asked.create:  # a user's; with `create` they may be a folder's old ones
            check_replication(volume, wanted := options(asked.options))
            check_size(volume, wanted.size)
        return answer(operations.mounted(view, volume, node_id))
    if asked.options and options(asked.options).size:
        check_possible(view, asked.volume, node_id=node_id)
    if not asked.create or records.older_managers(view):
        return answer(Mounted())
    check_allows(view, REPLICATED_VOLUMES)
    if options(asked.options).size or (volume is not None and volume.sync is not None):
        from manager.rpc.storage import sync_volumes

        return answer(await sync_volumes.create(access, node_id, asked))

    def create(tx: Transaction) -> Mounted:
        before = tx.get(ReplicatedVolume, asked.volume)
        if before is not None and operations.exists(before):
            return operations.mounted(tx, before, node_id)
        folder = Folder(asked.volume, options=asked.options, labels=asked.labels)
        records.put(tx, before, after := operations.created(before, folder, node_id, access.clock.now()))
        emptied = before is not None and node_id in before.folders
        return replace(operations.mounted(tx, after, node_id), empty=emptied)

    return answer(await access.store.update_retrying(create))


async def storage(request: web.Request) -> web.Response:
    """Tell a node whether it may keep volumes in disk images (POST …/storage)."""
    return answer(Storage(images=allows(await request.app[ACCESS].confirmed(), VOLUME_IMAGES)))


async def locate(request: web.Request) -> web.Response:
    """Locate a volume for a manager, with a ticket unless it is for an export (POST …/locate)."""
    asked, view = await body(request, Locate), await request.app[ACCESS].confirmed()
    if not operations.is_manager(view, request.match_info["node_id"]):
        raise Forbidden("this node is not a manager: type the command on one")
    location = operations.located(view, asked)
    if asked.action != "export":
        location = replace(
            location, ticket=ticket(view, asked.volume, location.node_id, request.app[ACCESS].clock.now())
        )
    return answer(location)


async def surveyed(request: web.Request) -> web.Response:
    """Tell a manager which volumes a backup takes (POST …/survey)."""
    view = await request.app[ACCESS].confirmed()
    if not operations.is_manager(view, request.match_info["node_id"]):
        raise Forbidden("this node is not a manager: type the command on one")
    return answer(survey(view))


async def replace_data(request: web.Request) -> web.Response:
    """Replace a volume's data, for the node that got a manager's ticket (POST …/replace)."""
    asked, node_id, access = await body(request, Replace), request.match_info["node_id"], request.app[ACCESS]
    check_ticket(await access.confirmed(), asked.ticket, asked.volume, node_id, access.clock.now())

    def write(tx: Transaction) -> Replaced:
        before = tx.get(ReplicatedVolume, asked.volume)
        if before is None:
            records.check_managers(tx)
        after, said = operations.replaced(tx, before, asked, node_id, access.clock.now())
        if after is not None:
            records.put(tx, before, after, by=asked.user if asked.commit else None)
        return said

    return answer(await access.store.update_retrying(write))


async def refill(request: web.Request) -> web.Response:
    """Let the node that got a manager's ticket fill a sync volume, or convert a volume (POST …/refill)."""
    from manager.sync_volumes.refill import refilled

    asked, node_id, access = await body(request, Refill), request.match_info["node_id"], request.app[ACCESS]
    await access.confirmed()

    def write(tx: Transaction) -> Refilling:
        before, now = tx.get(ReplicatedVolume, asked.volume), access.clock.now()
        check_ticket(tx, asked.ticket, asked.volume, node_id, now)
        after, said = refilled(tx, before, asked, node_id, now)
        if asked.step != "check":
            records.put(tx, before, after, by=asked.user)
        return replace(said, ticket=ticket(tx, asked.volume, node_id, now))

    return answer(await access.store.update_retrying(write))


async def remove(request: web.Request) -> web.Response:
    """Remove a volume (POST …/remove). An unknown volume is no error: no service ever used it."""
    said, node_id = await body(request, Named), request.match_info["node_id"]

    def write(tx: Transaction) -> None:
        if (known := tx.get(ReplicatedVolume, said.volume)) is not None:
            records.put(tx, known, operations.removed(tx, known, node_id, force=said.force), by=said.user)

    await request.app[ACCESS].store.update_retrying(write)
    return answer({})


async def told(request: web.Request) -> web.Response:
    """Return a volume's status (POST …/status)."""
    said, access = await body(request, Named), request.app[ACCESS]
    view = access.store.view()
    volume = view.get(ReplicatedVolume, said.volume)
    return answer(Status(status(view, volume, access.clock.now()) if volume is not None else {}))
