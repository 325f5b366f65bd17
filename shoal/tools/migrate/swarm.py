"""Makes a swarm portable: the Engine API's specs, with names in place of ids. It does no I/O."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from shoal.client.engine.requests import Json
from shoal.tools.migrate.pausing import resumed

_OWN_OPTIONS = ("com.docker.network.driver.overlay.vxlanid_list",)
"""Options of a network that the cluster chose, not the user."""
_NODE_ID = re.compile(r"\s*node\.id\s*(==|!=)\s*(\S+)\s*")


@dataclass(frozen=True)
class Answers:
    """These are a manager's answers to the requests for all its objects."""

    cluster: Json
    nodes: list[Json]
    networks: list[Json]
    """These include the networks that only services name, such as `host`."""
    secrets: list[Json]
    configs: list[Json]
    services: list[Json]


@dataclass(frozen=True)
class Swarm:
    """A portable swarm holds its objects by name; the specs don't repeat the names."""

    settings: Json = field(default_factory=dict)
    nodes: dict[str, Json] = field(default_factory=dict)
    networks: dict[str, Json] = field(default_factory=dict)
    configs: dict[str, Json] = field(default_factory=dict)
    secrets: dict[str, Json] = field(default_factory=dict)
    """These lack their values, which no manager returns."""
    services: dict[str, Json] = field(default_factory=dict)
    """These are the specs as they run, or would run if a move had not paused them."""


def portable(answers: Answers) -> Swarm:
    """Convert a manager's answers to a swarm, without what holds in that cluster only."""
    hostnames = {str(node["ID"]): hostname(node) for node in answers.nodes}
    networks = {str(network["Id"]): str(network["Name"]) for network in answers.networks}
    up_last = sorted(answers.nodes, key=lambda node: (node.get("Status") or {}).get("State") == "ready")
    return Swarm(
        settings=_settings(answers.cluster.get("Spec") or {}),
        nodes={hostname(node): {"Labels": node["Spec"].get("Labels") or {}} for node in up_last},
        networks={
            str(network["Name"]): _network(network)
            for network in answers.networks
            if network.get("Scope") == "swarm" and not predefined(network)
        },
        configs=_named(answers.configs),
        secrets={
            name: {k: v for k, v in spec.items() if k != "Data"}
            for name, spec in _named(answers.secrets).items()
        },
        services={
            name: _service(spec, networks, hostnames) for name, spec in _named(answers.services).items()
        },
    )


def hostname(node: Json) -> str:
    """Return a node's host name."""
    return str((node.get("Description") or {}).get("Hostname") or node["ID"])


def predefined(network: Json) -> bool:
    """Return whether a network is one of the nodes' own, which every cluster has."""
    return network.get("Driver") in ("host", "bridge", "null")


def network_names(service: Json) -> list[str]:
    """Return the networks that a portable service is attached to."""
    return [str(each["Target"]) for each in service["TaskTemplate"].get("Networks") or ()]


def _named(objects: Iterable[Json]) -> dict[str, Json]:
    specs = sorted((each["Spec"] for each in objects), key=lambda spec: str(spec["Name"]))
    return {str(spec["Name"]): tidy({k: v for k, v in spec.items() if k != "Name"}) for spec in specs}


def tidy(value: Any) -> Any:
    """Drop empty fields, which not all engines write. An empty mode is kept."""
    if isinstance(value, Mapping):
        tidied = {key: item if key == "Mode" else tidy(item) for key, item in value.items()}
        return {key: item for key, item in tidied.items() if item is not None and item != {} and item != []}
    return [tidy(item) for item in value] if isinstance(value, list) else value


def _settings(spec: Json) -> Json:
    """What people choose for a swarm, and Shoal has, too."""
    parts = {
        "Orchestration": ("TaskHistoryRetentionLimit",),
        "Dispatcher": ("HeartbeatPeriod",),
        "CAConfig": ("NodeCertExpiry",),
        "TaskDefaults": ("LogDriver",),
        "EncryptionConfig": ("AutoLockManagers",),
    }
    settings: Json = {
        part: {name: value for name, value in (spec.get(part) or {}).items() if name in names}
        for part, names in parts.items()
    }
    return dict(tidy({**settings, "Labels": spec.get("Labels")}))


def _network(network: Json) -> Json:
    ipam = network.get("IPAM") or {}
    options = {k: v for k, v in (network.get("Options") or {}).items() if k not in _OWN_OPTIONS}
    flags = {name: True for name in ("Internal", "Attachable", "Ingress", "EnableIPv6") if network.get(name)}
    if network.get("EnableIPv4") is False:
        flags["EnableIPv4"] = False
    source = (network.get("ConfigFrom") or {}).get("Network")
    spec = {
        "Driver": network["Driver"],
        **flags,
        "ConfigFrom": {"Network": source} if source else None,
        "IPAM": {
            "Driver": None if ipam.get("Driver") == "default" else ipam.get("Driver") or None,
            "Options": ipam.get("Options"),
            "Config": [{k: v for k, v in each.items() if v} for each in ipam.get("Config") or ()],
        },
        "Options": options,
        "Labels": network.get("Labels"),
    }
    return dict(tidy(spec))


def _service(spec: Json, networks: Mapping[str, str], hostnames: Mapping[str, str]) -> Json:
    spec = resumed(spec)
    task = dict(spec["TaskTemplate"])
    attached = task.get("Networks") or spec.pop("Networks", None) or ()  # older clients wrote them there
    task["Networks"] = [
        {**each, "Target": networks.get(str(each["Target"]), each["Target"])} for each in attached
    ]
    container = dict(task.get("ContainerSpec") or {})
    for kind in ("Secret", "Config"):
        references = container.get(f"{kind}s") or ()
        container[f"{kind}s"] = [{k: v for k, v in each.items() if k != f"{kind}ID"} for each in references]
    task["ContainerSpec"] = container
    placement = dict(task.get("Placement") or {})
    placement["Constraints"] = [_constraint(text, hostnames) for text in placement.get("Constraints") or ()]
    task["Placement"] = placement
    return dict(tidy({**spec, "TaskTemplate": task}))


def _constraint(text: str, hostnames: Mapping[str, str]) -> str:
    """A node's id means nothing elsewhere, its hostname may."""
    match = _NODE_ID.fullmatch(text)
    return f"node.hostname{match[1]}{hostnames[match[2]]}" if match and match[2] in hostnames else text
