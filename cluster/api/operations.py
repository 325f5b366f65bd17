"""This table lists the Engine API's operations with their query parameters and bodies.

Builds have tables of their own, and plugins are refused as a whole.
"""

from collections.abc import Mapping

from cluster.api import cluster_fields, container_fields
from cluster.api.fields import Fields, Operation
from cluster.api.support import Support, Table, honoured, no_effect, refused, warned


def _takes(
    names: str = "", body: Fields | None = None, warnings: str = "", other: Mapping[str, Support] = {}
) -> Operation:
    return Operation(Table("parameter", {**honoured(names), **other}), body, warnings)


_OF_CLIENTS = no_effect("it is for the client")
_IN_FILTERS = "it belongs in the parameter filters"
_LIST = _takes("filters")
_PRUNE = _takes(
    "filters",
    other=dict.fromkeys(("filter", "label", "until"), refused(f"{_IN_FILTERS}; more would be removed")),
)
_LOGS = _takes("follow stdout stderr since until timestamps tail details")
_WITHOUT_PARAMETERS = """GET /_ping, HEAD /_ping, GET /info, GET /version, GET /containers/{}/changes,
    GET /containers/{}/export, POST /containers/{}/pause, POST /containers/{}/unpause, GET /exec/{}/json,
    GET /distribution/{}/json, GET /volumes/{}, DELETE /networks/{}, GET /swarm, GET /swarm/unlockkey,
    GET /nodes/{}, DELETE /services/{}, GET /tasks/{}, GET /secrets/{}, DELETE /secrets/{}, GET /configs/{},
    DELETE /configs/{}"""

OPERATIONS: dict[str, Operation] = {
    **{name.strip(): _takes() for name in _WITHOUT_PARAMETERS.split(",")},
    "POST /auth": _takes("", cluster_fields.LOGIN),
    "GET /events": _takes("since until filters"),
    "GET /system/df": _takes("type verbose"),
    # containers
    "GET /containers/json": _takes(
        "all limit size filters",
        other={"trunc_cmd": _OF_CLIENTS, "since": warned(_IN_FILTERS), "before": warned(_IN_FILTERS)},
    ),
    "POST /containers/create": _takes("name platform", container_fields.CREATE, "Warnings"),
    "POST /containers/prune": _PRUNE,
    "GET /containers/{}/json": _takes("size"),
    "GET /containers/{}/top": _takes("ps_args"),
    "GET /containers/{}/logs": _LOGS,
    "GET /containers/{}/stats": _takes("stream one-shot"),
    "POST /containers/{}/resize": _takes("h w"),
    "POST /containers/{}/start": _takes(
        "checkpoint checkpoint-dir",
        container_fields.START,
        other={"detachKeys": no_effect("each attach has its own keys")},
    ),
    "POST /containers/{}/stop": _takes("signal t"),
    "POST /containers/{}/restart": _takes("signal t"),
    "POST /containers/{}/kill": _takes("signal"),
    "POST /containers/{}/update": _takes("", container_fields.UPDATE, "Warnings"),
    "POST /containers/{}/rename": _takes("name"),
    "POST /containers/{}/attach": _takes(
        "detachKeys logs stream stdin stdout stderr", other={"hijack": _OF_CLIENTS}
    ),
    "GET /containers/{}/attach/ws": _takes(
        "detachKeys stdin stdout stderr",
        other={
            "stream": no_effect("a WebSocket always streams"),
            "logs": warned("a WebSocket gets only new output"),
        },
    ),
    "POST /containers/{}/wait": _takes("condition"),
    "DELETE /containers/{}": _takes("v force link"),
    "HEAD /containers/{}/archive": _takes("path"),
    "GET /containers/{}/archive": _takes("path"),
    "PUT /containers/{}/archive": _takes("path noOverwriteDirNonDir copyUIDGID"),
    "GET /containers/{}/checkpoints": _takes("dir"),
    "POST /containers/{}/checkpoints": _takes("", container_fields.CHECKPOINT),
    "DELETE /containers/{}/checkpoints/{}": _takes("dir"),
    "POST /containers/{}/exec": _takes("", container_fields.EXEC),
    "POST /exec/{}/start": _takes("", container_fields.EXEC_START),
    "POST /exec/{}/resize": _takes("h w"),
    "POST /commit": _takes("container repo tag comment author pause changes", container_fields.COMMIT),
    # images
    "GET /images/json": _takes(
        "filters shared-size manifests identity",
        other={
            "all": no_effect("there are no intermediate images"),
            "digests": no_effect("digests are always listed"),
            "only_ids": _OF_CLIENTS,
            "filter": warned(f"since API version 1.41 {_IN_FILTERS}"),
        },
    )._replace(honoured_before={"filter": (1, 41)}),
    "POST /images/create": _takes("fromImage fromSrc repo tag message changes platform"),
    "POST /images/load": _takes("quiet platform"),
    "POST /images/prune": _PRUNE,
    "GET /images/get": _takes("names platform"),
    "GET /images/search": _takes("term limit filters"),
    "GET /images/{}/json": _takes("manifests platform"),
    "GET /images/{}/attestations": _takes("platform type statement"),
    "GET /images/{}/history": _takes("platform"),
    "GET /images/{}/get": _takes("platform"),
    "POST /images/{}/push": _takes("tag platform"),
    "POST /images/{}/tag": _takes("repo tag", other={"force": no_effect("a tag is always moved")}),
    "DELETE /images/{}": _takes(
        "force platforms", other={"noprune": no_effect("there are no intermediate images")}
    ),
    # volumes and networks
    "GET /volumes": _LIST,
    "POST /volumes/create": _takes("", cluster_fields.VOLUME),
    "POST /volumes/prune": _PRUNE,
    "PUT /volumes/{}": _takes("version", cluster_fields.VOLUME_UPDATE),
    "DELETE /volumes/{}": _takes("force"),
    "GET /networks": _LIST,
    "GET /networks/{}": _takes("verbose scope"),
    "POST /networks/create": _takes("", cluster_fields.NETWORK, "Warning"),
    "POST /networks/prune": _PRUNE,
    "POST /networks/{}/connect": _takes("", cluster_fields.CONNECT),
    "POST /networks/{}/disconnect": _takes("", cluster_fields.DISCONNECT),
    # the cluster
    "POST /swarm/init": _takes("", cluster_fields.SWARM_INIT),
    "POST /swarm/join": _takes("", cluster_fields.SWARM_JOIN),
    "POST /swarm/leave": _takes("force"),
    "POST /swarm/unlock": _takes("", cluster_fields.SWARM_UNLOCK),
    "POST /swarm/update": _takes(
        "version rotateWorkerToken rotateManagerToken rotateManagerUnlockKey defaultAddrPool subnetSize",
        cluster_fields.SWARM,
    ),
    "GET /nodes": _LIST,
    "POST /nodes/{}/update": _takes("version", cluster_fields.NODE),
    "DELETE /nodes/{}": _takes("force"),
    "GET /services": _takes("filters status"),
    "GET /services/{}": _takes("insertDefaults"),
    "GET /services/{}/logs": _LOGS,
    "POST /services/create": _takes("", cluster_fields.SERVICE, "Warnings"),
    "POST /services/{}/update": _takes(
        "version registryAuthFrom rollback", cluster_fields.SERVICE, "Warnings"
    ),
    "GET /tasks": _LIST,
    "GET /tasks/{}/logs": _LOGS,
    "GET /secrets": _LIST,
    "POST /secrets/create": _takes("", cluster_fields.SECRET),
    "POST /secrets/{}/update": _takes("version", cluster_fields.SECRET),
    "GET /configs": _LIST,
    "POST /configs/create": _takes("", cluster_fields.CONFIG),
    "POST /configs/{}/update": _takes("version", cluster_fields.CONFIG),
}
"""The keys are routes without their parameters' names."""
