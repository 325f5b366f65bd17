"""Ask Shoal what it makes of labels, flags and Compose keys.

`answers.json.gz` has the cases, and what Shoal answered when each family of labels had a parser of its own.
The label sets are those of the tests and the manual, and generated ones: good, odd and bad values, in every
mode, in pairs of families, as container labels, and as updates of a stored spec.
"""

import gzip
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec

from cluster.errors import ShoalError
from cluster.extensions import network_policy, publish
from cluster.extensions.autoscaling import scaling
from cluster.extensions.canary import release
from cluster.extensions.container import container_options
from cluster.extensions.cron import schedule
from cluster.extensions.depends_on import depends_on
from cluster.extensions.failover import AFTER
from cluster.extensions.http import HttpRoute, http_route, is_routed
from cluster.extensions.live_migration import moves_live
from cluster.extensions.min_running import min_running
from cluster.extensions.priority import priority
from cluster.extensions.readiness import readiness
from cluster.extensions.rebalance import may_move
from cluster.extensions.registry import container_settings
from cluster.spec import ServiceSpec
from cluster.validation.specs import check_service
from manager.orchestrator.task_labels import SPARE, task_labels
from manager.rbac.allowed import needs_of
from shoal.commands.services import service, service_changes, service_spec
from shoal.compose.compose_file import Source
from shoal.compose.stack import load
from tests.fakes.world import World

FILE = Path(__file__).with_name("answers.json.gz")
_REPLICATED_VOLUME = {"Source": "d-{{.Task.Slot}}", "VolumeOptions": {"DriverConfig": {"Name": "shoal"}}}
SHAPES: dict[str, dict[str, Any]] = {
    "plain": {},
    "published": {
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
        "Resources": {"Limits": {"MemoryBytes": 64 << 20}},
    },
    "host-port": {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishMode": "host"}]}},
    "dnsrr": {"EndpointSpec": {"Mode": "dnsrr"}},
    "global": {"Mode": {"Global": {}}},
    "job": {"Mode": {"ReplicatedJob": {}}},
    "global-job": {"Mode": {"GlobalJob": {}}},
    "volume": {"Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]},
    "replicated-volume": {"Mounts": [{"Type": "volume", "Target": "/data", **_REPLICATED_VOLUME}]},
}
_VIEW = World().view


def recorded() -> dict[str, list[Any]]:
    """Return the pairs of case and answer, by the kind of case."""
    found: dict[str, list[Any]] = json.loads(gzip.decompress(FILE.read_bytes()))
    return found


def spec_of(labels: dict[str, str], shape: str = "plain", inner: dict[str, str] | None = None) -> ServiceSpec:
    """Return a service of one of `SHAPES` with these labels, and `inner` as its container labels."""
    given = SHAPES[shape]
    container = {"Image": "app", "Labels": inner, "Mounts": given.get("Mounts")}
    task = {"ContainerSpec": container, "Resources": given.get("Resources")}
    rest = {key: given[key] for key in ("Mode", "EndpointSpec") if key in given}
    return msgspec.convert({"Name": "web", "Labels": labels, "TaskTemplate": task, **rest}, ServiceSpec)


def _plain(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.astuple(value)
    if isinstance(value, tuple | list):
        return [_plain(each) for each in value]
    return value if isinstance(value, int | float | dict | None) else str(value)


def _outcome(ask: Callable[[], object]) -> Any:
    try:
        return _plain(ask())
    except (ShoalError, click.UsageError) as error:
        return {"refused": str(error)}


def _route(spec: ServiceSpec) -> tuple[Any, ...] | None:
    """Return the first route's fields, without those that are newer than the recording while none is set."""
    if (route := http_route(spec)) is None:
        return None
    fields, unset = map(msgspec.structs.astuple, (route, HttpRoute(hosts=())))
    return (*fields[:5], fields[-1]) if fields[5:-1] == unset[5:-1] else fields


def _container(spec: ServiceSpec) -> tuple[object, ...]:
    """Return the options that existed when the answers were recorded."""
    options = container_options(spec.labels)
    return options[: options._fields.index("pre_stop") + 1]


_READERS: dict[str, Callable[[ServiceSpec], object]] = {
    "scaling": scaling,
    "release": lambda spec: (*release(spec.labels), release(spec.labels).canaries(7)),
    "container": _container,
    "stored container": _container,
    "replaces tasks": lambda spec: sorted(container_settings(spec.labels)),
    "schedule": lambda spec: schedule(spec.labels),
    "depends on": lambda spec: depends_on(spec.labels),
    "failover": lambda spec: AFTER.get(spec.labels),
    "route": _route,
    "routed": lambda spec: is_routed(spec.labels),
    "live": lambda spec: moves_live(spec.labels),
    "min running": lambda spec: min_running(spec.labels, 7),
    "policy": lambda spec: network_policy.policy(spec.labels),
    "priority": lambda spec: priority(spec.labels),
    "publish": lambda spec: [
        read(spec.labels, "tcp", 8080) for read in (publish.places, publish.policy, publish.proxy_protocol)
    ],
    "readiness": lambda spec: readiness(spec.labels),
    "rebalance": lambda spec: may_move(spec.labels),
    "needs": lambda spec: sorted(need.what for need in needs_of(_VIEW, spec)),
    "carried": lambda spec: sorted(task_labels(_crowded(spec), None).keys() - _CROWD.keys()),
}
_CROWD = {chr(0x4E00 + number): "x" * 7 for number in range(SPARE // 8)}
"""These short labels use up the room that a task has for labels that nobody reads."""


def _crowded(spec: ServiceSpec) -> ServiceSpec:
    return msgspec.structs.replace(spec, labels={**_CROWD, **(spec.labels or {})})


_UNLABELLED = {name: _outcome(lambda read=read: read(spec_of({}))) for name, read in _READERS.items()}  # type: ignore[misc]


def of_labels(labels: dict[str, str], shape: str) -> dict[str, Any]:
    """Return the verdict on a new service, and what those readers return for which the labels count."""
    spec = spec_of(labels, shape)
    read = {name: _outcome(lambda read=read: read(spec)) for name, read in _READERS.items()}  # type: ignore[misc]
    found = {name: value for name, value in read.items() if value != _UNLABELLED[name]}
    return {"verdict": _outcome(lambda: check_service(spec)), **found}


def of_container_labels(labels: dict[str, str]) -> dict[str, Any]:
    """Return the verdict on a service whose containers have the labels."""
    return {"verdict": _outcome(lambda: check_service(spec_of({}, inner=labels)))}


def of_update(stored: dict[str, str], before: str, labels: dict[str, str], shape: str) -> dict[str, Any]:
    """Return the verdict on an update of a stored service."""
    return {"verdict": _outcome(lambda: check_service(spec_of(labels, shape), spec_of(stored, before)))}


def labels_of_flags(words: list[str], stored: dict[str, str] | None = None) -> dict[str, str]:
    """Return the checked labels that `service create` posts, or `service update` for `stored` labels."""
    command = service.create if stored is None else service.update
    flags = command.make_context("service", [*words, "app"]).params
    if stored is None:
        spec = service_spec.created("app", (), flags | {"name": "web"}, (), {})
    else:
        spec = service_changes.updated(spec_of(stored), flags, {})
    check_service(spec, None if stored is None else spec_of(stored))
    return dict(spec.labels or {})


def of_flags(words: list[str], stored: dict[str, str] | None) -> dict[str, Any]:
    """Return the labels that flags come to, or their refusal by the command or the manager."""
    return {"verdict": _outcome(lambda: labels_of_flags(words, stored))}


def of_compose(keys: dict[str, Any]) -> dict[str, Any]:
    """Return the labels that the keys of a Compose service come to, or their refusal."""

    def labels() -> object:
        text = json.dumps({"services": {"web": {"image": "app", **keys}, "db": {"image": "db"}}})
        stack = load(Source([("compose.yml", text)], Path("/")), "shop")
        return next(each.spec.labels for each in stack.services if each.name == "web")

    return {"verdict": _outcome(labels)}


ASK: dict[str, Callable[..., dict[str, Any]]] = {
    "labels": of_labels,
    "container labels": of_container_labels,
    "update": of_update,
    "flags": of_flags,
    "compose": of_compose,
}
