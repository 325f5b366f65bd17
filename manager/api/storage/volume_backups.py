"""GET /shoal/backup/volumes lists the volumes that services use or have used, each with its last backup."""

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.objects import Service
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import DRIVER
from manager.api.access import cluster_of
from manager.api.answer import answer
from manager.api.caller import caller
from manager.api.reads import read, seen
from manager.replicated_volumes.survey import survey


class VolumeRow(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This row describes a volume. `last_backup`: null if it has none. `left_out`: why backups skip it."""

    name: str
    node: str
    replicated: bool
    services: tuple[str, ...]
    last_backup: str | None
    left_out: str


@documented(returns=list[VolumeRow])
async def list_volumes(request: web.Request) -> web.Response:
    """List the volumes that services use or have used, each with the time of its last backup, if any."""
    view, stacks = (await read(request)).view, caller(request).stacks
    backups = cluster_of(view).backups
    times = {(each.name, each.node): rfc3339(each.time) for each in (backups.volumes if backups else ())}
    visible = {each.spec.name for each in seen(request, view).all(Service)}
    rows = []
    for volume in survey(view).volumes:
        services = tuple(name for name in volume.services if name in visible)
        if stacks and not services and volume.stack not in stacks:
            continue
        replicated = volume.driver == DRIVER
        rows.append(
            VolumeRow(
                name=volume.name,
                node=volume.hostname,
                replicated=replicated,
                services=services,
                last_backup=times.get((volume.name, "" if replicated else volume.hostname))
                if replicated or volume.node_id
                else None,
                left_out=volume.left_out,
            )
        )
    return answer(rows)
