"""A cluster that answers docker and shoal alike, and what they asked of it, so that it can be compared."""

import base64
import json
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from cluster.api.request_body import decoded
from cluster.api.spec_json import spec_json
from cluster.spec import ConfigSpec, NetworkSpec, NodeSpec, SecretSpec, ServiceSpec
from tests.fakes.engine_api import Call, FakeEngine
from worker.endpoints import EndpointSettings

HERE = Path(__file__).parent
ENVIRONMENT = {"HOME_OF_TESTS": "/here"}
LOGIN = {"auths": {"registry.example:5000": {"auth": base64.b64encode(b"me:secret").decode()}}}
FILES = {
    "variables": "# from a file\nFILE=1\nHOME_OF_TESTS\nNOWHERE\nA=0\n",
    "config.json": json.dumps(LOGIN),
}

WEB: dict[str, Any] = {
    "Name": "web",
    "Labels": {"tier": "front", "x": "1"},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "nginx:1@sha256:" + "a" * 64,
            "Args": ["a"],
            "Env": ["A=1", "B=2"],
            "Labels": {"a": "1", "b": "2"},
            "Groups": ["staff"],
            "Hosts": ["10.0.0.9 db", "10.0.0.8 db cache"],
            "DNSConfig": {"Nameservers": ["10.0.0.1"], "Search": ["a.example"], "Options": ["ndots:2"]},
            "Healthcheck": {"Test": ["CMD-SHELL", "old"], "Interval": 10**9, "Retries": 2},
            "Mounts": [{"Type": "volume", "Source": "d", "Target": "/data"}],
            "Secrets": [
                {
                    "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292},
                    "SecretID": "secret-key",
                    "SecretName": "key",
                }
            ],
            "Configs": [
                {
                    "File": {"Name": "settings", "UID": "0", "GID": "0", "Mode": 292},
                    "ConfigID": "config-settings",
                    "ConfigName": "settings",
                }
            ],
            "CapabilityAdd": ["CAP_NET_ADMIN", "CAP_SYS_TIME"],
            "CapabilityDrop": ["CAP_KILL"],
            "Sysctls": {"net.core.somaxconn": "1"},
            "Ulimits": [{"Name": "core", "Soft": 1, "Hard": 1}],
            "Init": True,
            "TTY": True,
        },
        "Resources": {
            "Limits": {"NanoCPUs": 10**9},
            "Reservations": {
                "GenericResources": [
                    {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}},
                    {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 1}},
                ]
            },
        },
        "RestartPolicy": {"Condition": "any", "MaxAttempts": 3},
        "Placement": {
            "Constraints": ["node.labels.zone==a"],
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
        },
        "Networks": [{"Target": "net-front"}],
        "ForceUpdate": 4,
    },
    "Mode": {"Replicated": {"Replicas": 3}},
    "UpdateConfig": {"Parallelism": 2, "FailureAction": "pause", "Order": "stop-first"},
    "EndpointSpec": {
        "Mode": "vip",
        "Ports": [
            {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"},
            {"Protocol": "udp", "TargetPort": 53, "PublishedPort": 53, "PublishMode": "ingress"},
        ],
    },
}


def _plain(name: str, mode: dict[str, Any], image: str = "busybox:1") -> dict[str, Any]:
    return {
        "Name": name,
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": {"Image": image}},
        "Mode": mode,
    }


SERVICES = [
    WEB,
    _plain("plain", {"Replicated": {"Replicas": 1}}),
    _plain("everywhere", {"Global": {}}),
    _plain("job", {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}}),
    {
        **_plain("hosted", {"Replicated": {"Replicas": 1}}),
        "EndpointSpec": {"Ports": [{"TargetPort": 90, "PublishedPort": 90, "PublishMode": "host"}]},
    },
    _plain("private", {"Replicated": {"Replicas": 1}}, "registry.example:5000/web:1"),
]


def _named(kind: str, names: Iterable[str]) -> list[dict[str, Any]]:
    return [
        {"ID": f"{kind}-{name}", "Version": {"Index": 3}, "Spec": {"Name": name, "Labels": {"of": name}}}
        for name in names
    ]


STACK = "com.docker.stack.namespace"
SERVICES += [
    {**_plain(name, {"Replicated": {"Replicas": 2}}), "Labels": {STACK: "shop"}}
    for name in ("shop_db", "shop_web")
]


def _node(number: int, role: str) -> dict[str, Any]:
    return {
        "ID": f"node{number}" + "0" * 20,
        "Version": {"Index": 9},
        "Spec": {"Role": role, "Availability": "active", "Labels": {"zone": "a", "rack": "1"}},
        "Description": {"Hostname": f"host{number}", "Engine": {"EngineVersion": "1.0"}},
        "Status": {"State": "ready", "Addr": f"192.0.2.{number}"},
        **({"ManagerStatus": {"Leader": True, "Reachability": "reachable"}} if role == "manager" else {}),
    }


NODES = [_node(1, "manager"), _node(2, "worker"), _node(10, "worker")]


def _task(number: int, slot: int, node: int, state: str, error: str = "") -> dict[str, Any]:
    return {
        "ID": f"task{number}" + "0" * 20,
        "ServiceID": "id-web",
        "NodeID": NODES[node]["ID"],
        "Slot": slot,
        "CreatedAt": f"2026-01-0{number}T00:00:00Z",
        "DesiredState": "running" if state == "running" else "shutdown",
        "Spec": {"ContainerSpec": {"Image": "nginx:1@sha256:" + "a" * 64}},
        "Status": {"State": state, "Timestamp": "2020-01-01T00:00:00Z", "Err": error},
    }


TASKS = [
    _task(1, 1, 0, "failed", "task: non-zero exit (1): a long story of what went wrong"),
    _task(2, 1, 1, "running"),
    _task(3, 10, 0, "running"),
    _task(4, 2, 2, "rejected", "no such image"),
]


def _more(engine: FakeEngine) -> None:
    """Nodes, tasks, networks, and what is removed."""
    engine.on("GET", "/info", {"Swarm": {"NodeID": NODES[0]["ID"], "LocalNodeState": "active"}})
    engine.on("GET", "/nodes", NODES)
    for node in NODES:
        for name in (node["ID"], node["Description"]["Hostname"]):
            engine.on("GET", f"/nodes/{name}", node)
            engine.on("DELETE", f"/nodes/{name}", None)
        engine.on("POST", f"/nodes/{node['ID']}/update", None)
    engine.on("GET", "/tasks", TASKS)
    networks = [
        {
            "Id": f"net-{name}" + "0" * 10,
            "Name": name,
            "Driver": "overlay",
            "Scope": "swarm",
            "EnableIPv4": True,
            "Labels": {"b": "2", "a": "1"},
        }
        for name in ("front", "back")
    ]
    engine.on("GET", "/networks", networks)
    for name in ("front", "back"):
        engine.on("DELETE", f"/networks/{name}", None)
        engine.on("POST", f"/networks/{name}/connect", None)
        engine.on("POST", f"/networks/{name}/disconnect", None)
    engine.on("POST", "/networks/prune", {"NetworksDeleted": ["old"]})
    for kind in ("secrets", "configs", "networks"):
        engine.on("POST", f"/{kind}/create", {"ID": "new", "Id": "new"})
    for kind, names in (("secret", ("key", "cert")), ("config", ("settings", "other"))):
        for each in _named(kind, names):
            engine.on("GET", f"/{kind}s/{each['Spec']['Name']}", each)
            engine.on("DELETE", f"/{kind}s/{each['Spec']['Name']}", None)


def _labelled(call: Call, service: dict[str, Any]) -> bool:
    """Whether a service has the labels that a list is filtered by."""
    wanted = json.loads(call.query.get("filters", "{}")).get("label", ())
    return all(text.partition("=")[0] in service["Spec"]["Labels"] for text in wanted)


def furnish(engine: FakeEngine) -> None:
    """Let the engine be a manager of the cluster."""
    engine.version = "1.55"
    _more(engine)
    engine.on("GET", "/shoal/expiries", [])
    services = [
        {
            "ID": f"id-{spec['Name']}",
            "Version": {"Index": 7},
            "CreatedAt": "2026-01-02T03:04:05.6Z",
            "Spec": spec,
            "PreviousSpec": SERVICES[1],
            "Endpoint": {"VirtualIPs": [{"NetworkID": "net-front", "Addr": "10.0.1.2/24"}]},
        }
        for spec in SERVICES
    ]
    engine.on("GET", "/services", lambda call: [each for each in services if _labelled(call, each)])
    for service in services:
        for name in (service["ID"], service["Spec"]["Name"]):
            engine.on("GET", f"/services/{name}", service)
            engine.on("DELETE", f"/services/{name}", None)
        engine.on("POST", f"/services/{service['ID']}/update", {"Warnings": None})
    engine.on("POST", "/services/create", {"ID": "new"})
    for kind, names in (("secret", ("key", "cert")), ("config", ("settings", "other"))):
        engine.on("GET", f"/{kind}s", _named(kind, names))
    for name in ("front", "back"):
        engine.on("GET", f"/networks/{name}", {"Id": f"net-{name}", "Name": name, "Scope": "swarm"})
    descriptor = {"Descriptor": {"digest": "sha256:" + "b" * 64}}
    for image in ("nginx:latest", "nginx:1.27", "nginx:2"):
        engine.on("GET", f"/distribution/{image}/json", descriptor)
    every = [
        {"architecture": "amd64", "os": "linux"},
        {"architecture": "arm", "os": "linux", "variant": "v7"},
        {"architecture": "arm", "os": "linux", "variant": "v6"},
        {"architecture": "unknown", "os": "unknown"},
    ]
    engine.on("GET", "/distribution/many.example/platforms:1/json", {**descriptor, "Platforms": every})


def lines() -> list[str]:
    """The commands to compare."""
    text = (HERE / "commands.txt").read_text()
    return [line for line in text.splitlines() if line and not line.startswith("#")]


def words(line: str, folder: Path) -> list[str]:
    """A line's arguments."""
    return [word.replace("$/", f"{folder}/") for word in shlex.split(line)]


def is_read(line: str) -> bool:
    """Whether a line only shows something; then what is printed is compared, too."""
    return line.split()[1] in ("ls", "list", "ps", "inspect", "services")


def asked(line: str, calls: Sequence[Call]) -> list[list[Any]]:
    """The requests that change something, each with what a manager understands of it.

    Of a line that lists something: what the list is filtered by.
    """
    if is_read(line):
        group, command, *_ = line.split()
        path = "/tasks" if command == "ps" else "/services" if group == "stack" else f"/{group}s"
        filtered = [call for call in calls if call.path == path and "filters" in call.query]
        return [[path, _query(call)["filters"]] for call in filtered[-1:]]
    return [
        [
            call.method,
            "/".join(_IDS.get(part, part) for part in call.path.split("/")),
            _query(call),
            _understood(call),
            _credential(call),
        ]
        for call in calls
        if call.method != "GET"
    ]


def _query(call: Call) -> dict[str, Any]:
    """Without what is usual, and in one of the API's several forms."""
    found: dict[str, Any] = dict(call.query.items() - _USUAL)
    if "force" in found:
        found["force"] = found["force"] in ("1", "true")
    if "filters" in found:
        found["filters"] = {key: sorted(each) for key, each in json.loads(found["filters"]).items()}
    return found


_IDS = {node["Description"]["Hostname"]: node["ID"] for node in NODES}
_USUAL = {("registryAuthFrom", "spec"), ("rollback", "none")}
"""What a manager reads when it is left out."""
_KINDS = {
    "services": ServiceSpec,
    "nodes": NodeSpec,
    "secrets": SecretSpec,
    "configs": ConfigSpec,
    "networks": NetworkSpec,
}
_UNORDERED = ("Env", "Secrets", "Configs", "GenericResources")
"""What docker sends in any order."""


def _understood(call: Call) -> Any:
    if not call.body:
        return None
    if call.path.endswith("connect"):
        place = msgspec.convert(call.body.get("EndpointConfig") or {}, EndpointSettings)
        return _bare({**call.body, "EndpointConfig": json.loads(msgspec.json.encode(place))})
    kind = _KINDS[call.path.split("/")[1]]
    return _bare(spec_json(decoded(json.dumps(call.body).encode(), kind)))


def _bare(value: Any) -> Any:
    """Without what is empty, which means the same as nothing."""
    if isinstance(value, list):
        return [_bare(item) for item in value]
    if not isinstance(value, dict):
        return value
    found = {key: _bare(item) for key, item in value.items()}
    for key in _UNORDERED:
        if key in found:
            found[key] = sorted(found[key], key=json.dumps)
    return {key: item for key, item in found.items() if item not in ({}, [], None, "")}


def _credential(call: Call) -> Any:
    header = call.headers.get("X-Registry-Auth", "")
    return json.loads(base64.urlsafe_b64decode(header)) if header else None
