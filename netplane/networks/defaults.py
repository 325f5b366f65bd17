"""Holds a node's defaults for containers' networks and DNS; they may change while it runs."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from cluster.spec import NetworkSpec
from netplane.model import DNS, SandboxSpec
from netplane.networks.pool import Pool

HOST_GATEWAY = "host-gateway"


class NodeDefaults(msgspec.Struct, frozen=True, kw_only=True):
    """These are the node's network defaults. An empty one falls back to the host's setting or dockerd's."""

    dns: DNS = DNS()
    host_gateways: tuple[str, ...] = ()
    """"host-gateway" in a container's extra hosts resolves to these addresses."""
    pools: tuple[Pool, ...] = ()
    options: Mapping[str, Mapping[str, str]] = {}
    """These are the default options of new networks, by driver."""

    def sandbox(self, spec: SandboxSpec) -> SandboxSpec:
        """Return a sandbox's spec with these defaults for what it leaves unset."""
        own, ours = spec.dns, self.dns
        dns = DNS(own.servers or ours.servers, own.search or ours.search, own.options or ours.options)
        hosts = [each for entry in spec.extra_hosts for each in self._addressed(entry)]
        return replace(spec, dns=dns, extra_hosts=tuple(hosts))

    def _addressed(self, entry: str) -> list[str]:
        name, _, address = entry.partition(":")
        if address != HOST_GATEWAY or not self.host_gateways:
            return [entry]
        return [f"{name}:{each}" for each in self.host_gateways]

    def network(self, spec: NetworkSpec) -> NetworkSpec:
        """Return a new network's spec with the default options that it leaves unset."""
        usual = self.options.get(spec.driver or "bridge", {})
        return replace(spec, options={**usual, **(spec.options or {})}) if usual else spec
