"""Renders this node's networks, and its part of the cluster's, as the Engine API's JSON."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from cluster.api.address_use import Range, status_json
from cluster.api.network_details import endpoint_id, services_json
from cluster.errors import NotFound
from cluster.protocol.dataplane import NetworkRecord
from cluster.spec import IPAM, IPAMConfig
from cluster.values.timestamps import rfc3339
from netplane.errors import NetworkError
from netplane.model import LocalNetwork
from netplane.networks.drivers import DRIVERS
from worker.engine import Engine


def network_json(network: LocalNetwork) -> dict[str, Any]:
    """Render a local network, without its containers."""
    spec = network.spec
    ipam = spec.ipam or IPAM()
    return {
        "Name": network.name,
        "Id": network.id,
        "Created": rfc3339(network.created_at),
        "Scope": "local",
        "Driver": network.driver,
        "EnableIPv4": spec.enable_ipv4 is not False,
        "EnableIPv6": bool(network.subnet6) or (spec.config_only and spec.enable_ipv6),
        "IPAM": {
            "Driver": ipam.driver or "default",
            "Options": ipam.options,
            "Config": _subnets(network),
        },
        "Internal": network.internal,
        "Attachable": spec.attachable,
        "Ingress": False,
        "ConfigFrom": {"Network": spec.config_from.network if spec.config_from else ""},
        "ConfigOnly": spec.config_only,
        "Containers": {},
        "Options": dict(DRIVERS[network.driver].describe(network)),
        "Labels": dict(spec.labels or {}),
    }


def local_status(engine: Engine, network: LocalNetwork) -> dict[str, Any]:
    """Render how many addresses of a local network are in use."""
    ranges = [
        Range(subnet, config.ip_range or "", (gateway, *(config.auxiliary_addresses or {}).values()))
        for config, subnet, gateway in _families(network)
    ]
    residents, sandboxes = engine.network.residents(network.id), engine.network.sandboxes()
    six = [sandboxes[id].addresses6.get(network.id, "") for id in residents if id in sandboxes]
    return status_json(ranges, (*residents.values(), *six))


def record_json(record: NetworkRecord) -> dict[str, Any]:
    """Render a cluster network as a node without a manager knows it."""
    return {
        "Name": record.name,
        "Id": record.id,
        "Created": "0001-01-01T00:00:00Z",
        "Scope": "swarm",
        "Driver": record.driver,
        "EnableIPv4": True,
        "EnableIPv6": bool(record.subnets6),
        "IPAM": {
            "Driver": "default",
            "Options": None,
            "Config": [
                {"Subnet": each.subnet, "Gateway": each.gateway}
                for each in (*record.subnets, *record.subnets6)
            ],
        },
        "Internal": record.internal,
        "Attachable": record.attachable,
        "Ingress": record.ingress,
        "ConfigFrom": {"Network": record.config_from},
        "ConfigOnly": False,
        "Containers": {},
        "Options": dict(record.options),
        "Labels": dict(record.labels),
    }


def containers_json(engine: Engine, network_id: str, tasks: Collection[str] | None = None) -> dict[str, Any]:
    """Render this node's containers in a network, by id. `tasks` limits them to those of these tasks."""
    by_id: dict[str, Any] = {}
    sandboxes: Mapping[str, Any] = engine.network.sandboxes()
    specs = engine.network.specs() if tasks is not None else {}
    for id, address in engine.network.residents(network_id).items():
        if tasks is not None and (id not in specs or specs[id].task_id not in tasks):
            continue
        try:
            name = engine.runtime.get(id)[0].name
        except NotFound:  # it is being made, or taken down
            continue
        by_id[id] = {
            "Name": name,
            "EndpointID": endpoint_id(id, network_id),
            "MacAddress": sandboxes[id].macs.get(network_id, ""),
            "IPv4Address": address,
            "IPv6Address": sandboxes[id].addresses6.get(network_id, ""),
        }
    return by_id


def balancer_json(engine: Engine, network_id: str, name: str) -> dict[str, Any]:
    """Render the node's load balancer in an overlay, which dockerd lists among the containers; or {}."""
    place = engine.network.own_place(network_id)
    if place is None or place.subnet is None or not place.gateway:
        return {}
    key, title = ("ingress-sbox", "ingress-endpoint") if place.ingress else (f"lb-{name}", f"{name}-endpoint")
    six = f"{place.gateway6}/{place.subnet6.prefixlen}" if place.subnet6 and place.gateway6 else ""
    return {
        key: {
            "Name": title,
            "EndpointID": endpoint_id(key, network_id),
            "MacAddress": place.mac,
            "IPv4Address": f"{place.gateway}/{place.subnet.prefixlen}",
            "IPv6Address": six,
        }
    }


async def details_json(
    engine: Engine, network_id: str, *, verbose: bool, services: Collection[str] | None = None
) -> dict[str, Any]:
    """Render a cluster network's peers and, if `verbose`, its services and any network's dropped packets.

    `services`: the only ones to be named, by id."""
    known = engine.network.known(network_id)
    details: dict[str, Any] = {}
    if known is not None and known.peers:
        details["Peers"] = [
            {"Name": node_id, "IP": address} for node_id, address in sorted(known.peers.items())
        ]
    if known is not None and verbose:
        tasks = {sandbox.task_id: id for id, sandbox in engine.network.specs().items() if sandbox.task_id}
        details["Services"] = services_json(
            [each for each in known.services if services is None or each.service_id in services],
            [each for each in known.endpoints if services is None or each.service_id in services],
            lambda node_id: known.addresses.get(node_id, ""),
            lambda task_id: tasks.get(task_id, ""),
        )
    if verbose:
        details["Dropped"] = await dropped_json(engine, network_id)
    return details


async def dropped_json(engine: Engine, network_id: str) -> dict[str, int]:
    """Render a network's dropped packets by reason; the result is empty if they can't be read."""
    try:
        drops = (await engine.network.drops())[0].get(network_id)
    except NetworkError:  # somebody just flushed the rules, and with them the counters
        return {}
    if drops is None:
        return {}
    return {"Isolated": drops.isolated, "ToHost": drops.to_host, "Spoofed": drops.spoofed}


def _subnets(network: LocalNetwork) -> list[dict[str, Any]] | None:
    if network.spec.config_only:
        return [_subnet(config, config.subnet, config.gateway) for config in _asked(network)]
    return [
        _subnet(config, config.subnet or subnet, config.gateway or gateway)
        for config, subnet, gateway in _families(network)
    ] or None


def _asked(network: LocalNetwork) -> list[IPAMConfig]:
    return [config for config in (network.spec.ipam or IPAM()).config or () if config.subnet]


def _families(network: LocalNetwork) -> Iterator[tuple[IPAMConfig, str, str]]:
    """Yield what was asked for, the subnet and the gateway of each address family that a network has."""
    for subnet, gateway in ((network.subnet, network.gateway), (network.subnet6, network.gateway6)):
        if subnet:
            asked = (each for each in _asked(network) if (":" in each.subnet) == (":" in subnet))
            yield next(asked, IPAMConfig()), subnet, gateway


def _subnet(config: IPAMConfig, subnet: str, gateway: str) -> dict[str, Any]:
    shown: dict[str, Any] = {"Subnet": subnet}
    if config.ip_range:
        shown["IPRange"] = config.ip_range
    if gateway:
        shown["Gateway"] = gateway
    if config.auxiliary_addresses:
        shown["AuxiliaryAddresses"] = dict(config.auxiliary_addresses)
    return shown
