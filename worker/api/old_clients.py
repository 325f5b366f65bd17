"""Clients of older API versions get the defaults and the spellings that dockerd gives them.

One default is not given: a read-only bind is read-only all the way down also before version 1.44.
"""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from cluster.api.filters import Filters
from cluster.api.versions import Version
from worker.containers.request import HostConfig

_PREDEFINED = ("bridge", "host", "none")


def host_config(host: HostConfig, version: Version, *, unified_cgroups: bool) -> HostConfig:
    """Return a new container's host config with the namespaces that this version had by default."""
    if version < (1, 40):
        host = replace(host, ipc_mode=host.ipc_mode or "shareable")
    if version < (1, 41) and not unified_cgroups:
        host = replace(host, cgroupns_mode=host.cgroupns_mode or "host")
    return host


def stream_type(version: Version, *, tty: bool) -> str:
    """Return the media type of a container's output. Without a terminal it has frames in every version."""
    return f"application/vnd.docker.{'raw' if tty or version < (1, 42) else 'multiplexed'}-stream"


def image_filters(filters: Filters, query: Mapping[str, str], version: Version) -> Filters:
    """Return the filters of a list of images; `docker images NAME` once sent a parameter of its own."""
    if version < (1, 41) and (name := query.get("filter")):
        return Filters({**filters, "reference": (*filters.get("reference", ()), name)})
    return filters


def image_summary(shown: dict[str, Any], version: Version) -> dict[str, Any]:
    """Return an item of a list of images; old clients show no row for an image without any name."""
    if version < (1, 43) and not shown["RepoTags"] and not shown["RepoDigests"]:
        return shown | {"RepoTags": ["<none>:<none>"], "RepoDigests": ["<none>@<none>"]}
    return shown


def container(shown: dict[str, Any], version: Version) -> dict[str, Any]:
    """Return the body of GET /containers/{id}/json; short id and host name once counted as aliases."""
    if version >= (1, 45):
        return shown
    own = (shown["Id"][:12], shown["Config"]["Hostname"])
    networks = {
        name: each
        if name in _PREDEFINED
        else each | {"Aliases": list(dict.fromkeys(filter(None, (*(each["Aliases"] or ()), *own))))}
        for name, each in shown["NetworkSettings"]["Networks"].items()
    }
    return shown | {"NetworkSettings": shown["NetworkSettings"] | {"Networks": networks}}
