"""/volumes serves the cluster's volumes. Each node adds its local ones."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.filters import Filters
from cluster.api.request import body, flag, object_version, parse_filters
from cluster.engine_json import volume_json
from cluster.errors import FailedPrecondition
from cluster.ids import new_id
from cluster.objects import Volume
from cluster.spec import ClusterVolumeSpec, Spec, VolumeSpec
from cluster.validation.volume import availability
from manager.admission.lookup import find
from manager.admission.volumes import add_volume
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.reads import state
from manager.csi.decide import using
from manager.store import Transaction, View

_FILTERS = frozenset({"dangling", "driver", "label", "name"})


class VolumeUpdate(Spec, frozen=True):
    """This is the body of PUT /volumes/{id}."""

    spec: ClusterVolumeSpec | None = None


async def list_volumes(request: web.Request) -> web.Response:
    """GET /volumes."""
    filters = parse_filters(request, _FILTERS)
    dangling = filters.boolean("dangling")
    view = await state(request)
    volumes = [volume_json(each) for each in view.all(Volume) if _listed(view, each, filters, dangling)]
    return answer({"Volumes": volumes, "Warnings": None})


def _listed(view: View, volume: Volume, filters: Filters, dangling: bool | None) -> bool:
    return (
        filters.labels(volume.spec.labels)
        and filters.pattern("name", volume.spec.name)
        and filters.exact("driver", volume.spec.driver)
        and (dangling is None or dangling != _in_use(view, volume))
    )


def _in_use(view: View, volume: Volume) -> bool:
    return bool(volume.publications) or any(map(using, view.tasks_using(volume.id)))


async def inspect_volume(request: web.Request) -> web.Response:
    """GET /volumes/{id}."""
    return answer(volume_json(find(await state(request), Volume, request.match_info["id"])))


async def create_volume(request: web.Request) -> web.Response:
    """POST /volumes/create."""
    access = request.app[ACCESS]
    spec, id = await body(request, VolumeSpec), new_id(access.rng)
    new = await writes(request).update_retrying(lambda tx: add_volume(tx, spec, id))
    stored = access.store.view().get(Volume, new.id)
    return answer(volume_json(stored or new), status=201)


async def update_volume(request: web.Request) -> web.Response:
    """PUT /volumes/{id} changes a volume's availability, and nothing else."""
    index = object_version(request, Volume.kind)
    wanted = await body(request, VolumeUpdate)

    def update(tx: Transaction) -> None:
        volume = find(tx, Volume, request.match_info["id"])
        request.app[ACCESS].store.check_version(volume, index)
        if wanted.spec is None or not wanted.spec.availability:
            return
        chosen = availability(wanted.spec.availability)
        cluster = replace(volume.spec.cluster, availability=chosen)
        tx.update(replace(volume, spec=replace(volume.spec, cluster_volume_spec=cluster)))

    await writes(request).update_retrying(update)
    return web.Response()


async def delete_volume(request: web.Request) -> web.Response:
    """DELETE /volumes/{id} has the driver remove a volume; with `force` it is only forgotten."""
    force = flag(request, "force")

    def delete(tx: Transaction) -> None:
        volume = find(tx, Volume, request.match_info["id"])
        never_made = volume.info is None and not volume.asked
        if not force and _in_use(tx, volume):
            raise FailedPrecondition(f"volume is still in use: {volume.spec.name}")
        if force or never_made:
            tx.delete(Volume, volume.id)
        elif not volume.pending_delete:
            tx.update(replace(volume, pending_delete=True))

    await writes(request).update_retrying(delete)
    return web.Response(status=204)
