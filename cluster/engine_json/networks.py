"""These functions build the JSON of cluster networks, for GET /networks and within tasks."""

from collections.abc import Mapping

from cluster import spec as s
from cluster.api.spec_json import spec_json
from cluster.engine_json.base import Json, meta, omitempty
from cluster.objects import Network
from cluster.protocol.dataplane import EndpointRecord, address6_for
from cluster.values.timestamps import rfc3339


def ipv6_of(network: Network | None, address: str) -> tuple[str, ...]:
    """Return the IPv6 address that belongs to an IPv4 address, if a user enabled IPv6 in the network.

    The ingress network has it unasked: Prometheus takes each address that it finds for a target of its own.
    """
    if network is None or network.spec.ingress or not network.subnets6:
        return ()
    return (address6_for(network.subnets6[0].subnet, address),)


def network_json(network: Network, containers: Mapping[str, EndpointRecord] | None = None) -> Json:
    """Return the JSON of a swarm-scoped network. `containers` has this node's endpoints by container id."""
    spec = network.spec
    ipam = spec.ipam or s.IPAM()
    options = dict(spec.options or {})
    if network.vni:
        options.setdefault("com.docker.network.driver.overlay.vxlanid_list", str(network.vni))
    return {
        "Name": spec.name,
        "Id": network.id,
        "Created": rfc3339(network.created_at),
        "Scope": "swarm",
        "Driver": network.driver,
        "EnableIPv4": spec.enable_ipv4 is not False,
        "EnableIPv6": spec.enable_ipv6,
        "IPAM": {
            "Driver": ipam.driver or "default",
            "Options": ipam.options or None,
            "Config": _subnets_json(network),
        },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": {"Network": spec.config_from.network if spec.config_from else ""},
        "ConfigOnly": spec.config_only,
        "Containers": {
            container: {
                "Name": endpoint.task_name,
                "EndpointID": endpoint.task_id,
                "MacAddress": "",
                "IPv4Address": endpoint.address,
                "IPv6Address": "".join(ipv6_of(network, endpoint.address)),
            }
            for container, endpoint in (containers or {}).items()
        },
        "Options": options,
        "Labels": dict(spec.labels or {}),
    }


def _subnets_json(network: Network) -> list[Json]:
    if not network.subnets:
        return [spec_json(config) for config in (network.spec.ipam or s.IPAM()).config or ()]
    return [
        {"Subnet": subnet.subnet, "Gateway": subnet.gateway}
        | omitempty(IPRange=subnet.ip_range, AuxiliaryAddresses=dict(subnet.reserved))
        for subnet in (*network.subnets, *network.subnets6)
    ]


def swarm_network_json(network: Network) -> Json:
    """Return the JSON of a network in a task's attachment (SwarmKit's shape, not the Engine's)."""
    spec = network.spec
    described: Json = {"Name": spec.name, "Labels": dict(spec.labels or {})}
    described["DriverConfiguration"] = omitempty(Name=network.driver)
    described |= omitempty(
        IPv6Enabled=spec.enable_ipv6, Internal=spec.internal, Attachable=spec.attachable, Ingress=spec.ingress
    )
    subnets = [
        {"Subnet": subnet.subnet, "Gateway": subnet.gateway}
        for subnet in (*network.subnets, *network.subnets6)
    ]
    if spec.ipam and spec.ipam.config:
        described["IPAMOptions"] = {"Driver": {}, "Configs": [spec_json(c) for c in spec.ipam.config]}
    described["Scope"] = "swarm"
    state: Json = {"Name": network.driver}
    if network.vni:
        state["Options"] = {"com.docker.network.driver.overlay.vxlanid_list": str(network.vni)}
    result = meta(network)
    result["Spec"] = described
    result["DriverState"] = state
    result["IPAMOptions"] = {"Driver": {"Name": "default"}, "Configs": subnets}
    return result
