"""Builds the JSON of cluster volumes for GET /volumes."""

from cluster.api.spec_json import spec_json
from cluster.engine_json.base import Json, meta
from cluster.objects import Publication, Volume, VolumeInfo
from cluster.values.timestamps import rfc3339


def volume_json(volume: Volume) -> Json:
    """Return a cluster volume's JSON. `Error`, which dockerd lacks, has the driver's last failure."""
    spec = volume.spec
    found = {**meta(volume), "Spec": spec_json(spec.cluster)}
    if volume.publications:
        found["PublishStatus"] = [_publication(each) for each in volume.publications]
    if volume.info is not None:
        found["Info"] = _info(volume.info)
    if volume.error:
        found["Error"] = volume.error
    return {
        "ClusterVolume": found,
        "CreatedAt": rfc3339(volume.created_at),
        "Driver": spec.driver,
        "Labels": dict(spec.labels or {}),
        "Mountpoint": "",
        "Name": spec.name,
        "Options": dict(spec.driver_opts or {}),
        "Scope": "global",
    }


def _publication(place: Publication) -> Json:
    found: Json = {"NodeID": place.node_id, "State": place.state.value}
    if place.context:
        found["PublishContext"] = dict(place.context)
    if place.error:
        found["Error"] = place.error
    return found


def _info(info: VolumeInfo) -> Json:
    found: Json = {"VolumeID": info.volume_id}
    if info.capacity_bytes:
        found["CapacityBytes"] = info.capacity_bytes
    if info.context:
        found["VolumeContext"] = dict(info.context)
    if info.topology:
        found["AccessibleTopology"] = [{"Segments": dict(each)} for each in info.topology]
    return found
