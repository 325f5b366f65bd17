"""Traces a packet's path with this node's state."""

import asyncio
import logging
import os

from cluster.defaults import DATA_PATH_PORT
from netplane.errors import NetworkError
from netplane.firewalls.reading import read_rules
from netplane.firewalls.ruleset import Table
from netplane.kernel.fast_path import FastPath
from netplane.networks.overlay import device_names
from netplane.node.cluster_networks import ClusterNetworks
from netplane.node.repair import Repairer
from netplane.node.shared import Shared
from netplane.node.taken_ports import TakenPorts
from netplane.sandbox.resolv import HostServers
from netplane.trace.kernel import SystemKernel
from netplane.trace.model import Scene, Trace, parse_target

log = logging.getLogger("shoal.netplane")


class Tracer:
    """This class runs traces, which read the node's state and change nothing."""

    def __init__(
        self,
        shared: Shared,
        node_hostname: str,
        host_servers: HostServers,
        *,
        cluster: ClusterNetworks,
        mending: Repairer,
        taken_ports: TakenPorts,
        fast_path: FastPath,
    ) -> None:
        self._shared = shared
        self._node_hostname = node_hostname
        self._host_servers = host_servers
        self._cluster = cluster
        self._repairer = mending
        self._taken_ports = taken_ports
        self._fast_path = fast_path

    async def trace(self, source: str, destination: str, protocol: str, *, probe: bool) -> Trace:
        """Trace the path from a container, task, service, `host` or `outside`, and say where it stops.

        Args: probe: finish with a real connection. Raises NotFound, InvalidNetwork.
        """
        target, tunnel, shared = parse_target(destination), self._cluster.tunnel, self._shared
        scene = Scene(
            node=self._node_hostname or os.uname().nodename,
            node_id=tunnel.node_id if tunnel is not None else "",
            tunnel_address=tunnel.address if tunnel is not None else "",
            records=shared.records,
            sandboxes=shared.sandboxes.records,
            segments={segment.network_id: segment for segment in shared.networks.segments()},
            local=shared.local.all(),
            zone_of=shared.names.zone,
            withdrawn=shared.withdrawn,
            closed=shared.balancers.host.closed,
            tunnel_port=tunnel.port if tunnel is not None else DATA_PATH_PORT,
            firewalls=await asyncio.to_thread(_firewalls),
            flaws=await self._repairer.flaws(),
            host_servers=self._host_servers.current(),
            device_names=device_names,
            fast_path=self._fast_path.leads,
            taken_ports=self._taken_ports.ports,
            metrics_ports=shared.balancers.host.metrics_ports,
            preferred=shared.names.preferred,
            own=shared.names.own,
        )
        from netplane.trace.walk import trace  # large, and only for diagnosis

        return await trace(scene, SystemKernel(shared.backends), source, target, protocol, probe=probe)


def _firewalls() -> list[Table]:
    try:
        return read_rules()
    except NetworkError as error:
        log.warning("a trace without this host's firewall: %s", error)
        return []
