"""The change of every field of every kind is applied or refused, and the plan names it."""

import base64
import types
import typing
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.deployments import WantedService, WantedStack
from cluster.objects import Config, Network, Secret, Service, Volume
from cluster.rbac import SHOAL
from cluster.spec import (
    IPAM,
    AccessMode,
    ClusterVolumeSpec,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    FileTarget,
    IPAMConfig,
    Mount,
    MountVolume,
    NetworkAttachmentConfig,
    NetworkSpec,
    PortConfig,
    SecretReference,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
    Ulimit,
    VolumeSpec,
)
from cluster.spec.base import Spec
from cluster.spec.stored_form import with_defaults
from manager.deployments import submission
from manager.planning.comparison import compared
from tests.unit.deployments.live import Live

Path = tuple[str, ...]
DATA = base64.b64encode(b"one").decode()
_MODE = ClusterVolumeSpec(access_mode=AccessMode(mount_volume=MountVolume()))
BASES: dict[Any, Any] = {
    Service: ServiceSpec(name="shop_x", task_template=TaskSpec(container_spec=ContainerSpec(image="v1"))),
    Network: NetworkSpec(name="shop_x", ipam=IPAM(config=[IPAMConfig(subnet="10.9.0.0/24")])),
    Volume: VolumeSpec(name="shop_x", driver="csi", cluster_volume_spec=_MODE),
    Secret: SecretSpec(name="shop_x", data=DATA),
    Config: ConfigSpec(name="shop_x", data=DATA),
}
ITEMS: dict[Any, Any] = {
    Mount: Mount(type="volume", source="shop_data", target="/data"),
    PortConfig: PortConfig(target_port=80),
    SecretReference: SecretReference(secret_name="shop_x", file=FileTarget(name="a")),
    ConfigReference: ConfigReference(config_name="shop_x", file=FileTarget(name="b")),
    NetworkAttachmentConfig: NetworkAttachmentConfig(target="shop_x"),
    Ulimit: Ulimit(name="nofile", soft=1, hard=9),
}
VALUES: dict[str, Any] = {
    **dict.fromkeys(("interval", "timeout", "start_period", "start_interval", "nano_cpus"), 10**9),
    **dict.fromkeys(("uid", "gid"), "7"),
    "capability_add": ["CAP_NET_RAW"],
    "capability_drop": ["CAP_NET_RAW"],
    "memory_bytes": 1 << 30,
    "data": base64.b64encode(b"two").decode(),
    "dir": "/x",
    "mounts.target": "/x",
    "env": ["A=1"],
    "test": ["CMD", "x"],
    "hosts": ["10.1.1.1 x"],
    "nameservers": ["10.1.1.1"],
    "sysctls": {"net.core.somaxconn": "9"},
    "stop_signal": "SIGINT",
    "constraints": ["node.role==worker"],
    "spread_descriptor": "node.labels.x",
    "condition": "none",
    "order": "start-first",
    "failure_action": "continue",
    "endpoint_spec.mode": "dnsrr",
    "protocol": "udp",
    "publish_mode": "host",
    "log_driver.name": "local",
    "templating.name": "golang",
    "subnet": "10.9.0.0/23",
    "gateway": "10.9.0.9",
    "ip_range": "10.9.0.128/25",
    "auxiliary_addresses": {"x": "10.9.0.9"},
    "enable_ipv4": False,
    "availability": "pause",
    "sharing": "all",
    "access_mode.scope": "multi",
}
"""These stand where the value of a field's type would be refused as invalid."""
NO_SETTINGS = {
    "name": "another name is another object",
    "scope": "every network of the cluster has the cluster's scope",
    "task_template.force_update": "it counts the restarts of the stored service",
    "templating.options": "no driver of templates has options",
    "task_template.container_spec.mounts.cluster_options": "it has no fields",
}


def bare(kind: Any) -> Any:
    """Return a field's type without None and annotations."""
    if typing.get_origin(kind) in (types.UnionType, typing.Union, typing.Annotated):
        return bare(typing.get_args(kind)[0])
    return kind


def struct_in(kind: Any) -> Any:
    inner = typing.get_args(kind)[0] if typing.get_origin(kind) is list else kind
    return inner if isinstance(inner, type) and issubclass(inner, Spec) else None


def fields(kind: Any) -> dict[str, Any]:
    return {
        each.name: bare(each.type) for each in msgspec.structs.fields(kind) if each.name != "unknown_fields"
    }


def leaves(kind: Any, above: Path = ()) -> Iterator[tuple[Path, Any]]:
    for name, held in fields(kind).items():
        path, inner = (*above, name), struct_in(held)
        if inner is not None and fields(inner):
            yield from leaves(inner, path)
        elif ".".join(path) not in NO_SETTINGS:
            samples = {str: "x", int: 3, float: 0.5, bool: True, list[str]: ["x"], dict[str, str]: {"x": "y"}}
            sample = inner() if inner else (samples | {list[list[str]]: [["noexec"]]})[held]
            yield path, VALUES.get(".".join(path[-2:]), VALUES.get(name, sample))


def having(spec: Any, path: Path, *value: Any) -> Any:
    """Return a spec with all that leads to a field, and with the field's value if one is given."""
    name, *rest = path
    if not rest:
        return replace(spec, **{name: value[0]}) if value else spec
    held, kind = getattr(spec, name), fields(type(spec))[name]
    inner = struct_in(kind)
    if inner is kind:
        return replace(spec, **{name: having(held or inner(), tuple(rest), *value)})
    first = held[0] if held else ITEMS.get(inner, inner())
    return replace(spec, **{name: [having(first, tuple(rest), *value)]})


def value_at(spec: Any, path: Path) -> Any:
    for name in path:
        spec = getattr(spec[0] if isinstance(spec, list) else spec, name)
    return spec


def stack(**other: Any) -> WantedStack:
    specs = {kind.kind: other.get(kind.kind, spec) for kind, spec in BASES.items()}
    services = [WantedService(spec=specs.pop("service"))]
    return WantedStack(defaults="plain", services=services, **{f"{k}s": [v] for k, v in specs.items()})


@pytest.mark.parametrize("kind", BASES)
async def test_no_change_is_passed_over(live: Live, kind: Any) -> None:
    assert (await live.deploy(**msgspec.to_builtins(stack())))["Status"] == "deployed"
    applied, refused = [], []
    for path, value in leaves(type(BASES[kind])):
        spec = having(BASES[kind], path, value)
        assert compared(having(BASES[kind], path), spec), f"{path} is not compared"
        wanted, manager = stack(**{kind.kind: spec}), live.api.manager
        planned = await submission.plan(live.store, live.clock, manager.rng, live.view, "shop", SHOAL, wanted)
        if planned.refusals:
            refused.append(path)
            continue
        (step,) = (each for each in planned.steps if each.object_kind == kind.kind)
        assert step.changes, f"{path} is not in the plan"
        stored = planned.after.by_name(kind, "shop_x").spec
        if kind is Service:
            stored, path = with_defaults(stored), ("task_template", *path) if path[0] == "networks" else path
        has = value_at(stored, path)
        assert has.items() >= value.items() if isinstance(value, dict) else has == value, path
        applied.append(path)
    assert applied
    assert kind is not Service or len(applied) > 2 * len(refused), "most values must be valid ones"
