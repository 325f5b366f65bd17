"""Builds the JSON of cluster volumes for GET /volumes."""

from cluster.api.spec_json import spec_json
from cluster.engine_json.base import Json, meta, omitempty
from cluster.objects import Publication, Volume, VolumeInfo
from cluster.values.timestamps import rfc3339


def volume_json(volume: Volume) -> Json:
    """Return a cluster volume's JSON. `Error`, which dockerd lacks, has the driver's last failure."""
    spec = volume.spec
    shown = {**meta(volume), "Spec": spec_json(spec.cluster)}
    if volume.publications:
        shown["PublishStatus"] = [_publication(each) for each in volume.publications]
    if volume.info is not None:
        shown["Info"] = _info(volume.info)
    if volume.error:
        shown["Error"] = volume.error
    return {
        "ClusterVolume": shown,
        "CreatedAt": rfc3339(volume.created_at),
        "Driver": spec.driver,
        "Labels": dict(spec.labels or {}),
        "Mountpoint": "",
        "Name": spec.name,
        "Options": dict(spec.driver_opts or {}),
        "Scope": "global",
    }


def _publication(place: Publication) -> Json:
    shown: Json = {"NodeID": place.node_id, "State": place.state.value}
    return shown | omitempty(PublishContext=dict(place.context), Error=place.error)


def _info(info: VolumeInfo) -> Json:
    topology = [{"Segments": dict(each)} for each in info.topology]
    return {"VolumeID": info.volume_id} | omitempty(
        CapacityBytes=info.capacity_bytes, VolumeContext=dict(info.context), AccessibleTopology=topology
    )
