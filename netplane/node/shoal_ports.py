"""Reserves the host ports on which Shoal itself listens, so that no container gets one."""

from collections.abc import Collection

from cluster.networks.encryption import data_path_ports
from cluster.values.ports import Protocol
from netplane.balancing.balancers import Balancers
from netplane.balancing.host_ports import HostPorts
from netplane.node.work import Work


class ShoalPorts:
    """This class tracks Shoal's own ports: those of every node, and more while it is in a cluster."""

    def __init__(
        self, host_ports: HostPorts, api_ports: Collection[int], metrics_ports: Collection[int]
    ) -> None:
        """Args: api_ports: ports to which no container may connect; metrics_ports: further TCP ports."""
        self._host_ports = host_ports
        self._api_ports = api_ports
        self._always = frozenset(("tcp", port) for port in (*api_ports, *metrics_ports))
        self._ingress: frozenset[tuple[str, int]] = frozenset()
        self._volumes: frozenset[tuple[str, int]] = frozenset()
        self._web: frozenset[tuple[str, int]] = frozenset()
        self._shared: frozenset[tuple[str, int]] = frozenset()
        self._unpublishable: frozenset[tuple[str, int]] = frozenset()
        self._others = self.all = self._always
        """This set holds the (protocol, port) of each of Shoal's ports."""
        host_ports.keep(self.all)

    @property
    def of_cluster(self) -> frozenset[tuple[str, int]]:
        """Return the ports at which other nodes reach this one."""
        return self._others - self._always

    @property
    def of_volumes(self) -> frozenset[tuple[str, int]]:
        """Return the ports of the sync volumes' tunnels; none while the node has no such volume."""
        return self._volumes

    @property
    def of_ingress(self) -> frozenset[tuple[str, int]]:
        """Return the ports that the HTTP ingress has opened."""
        return self._ingress

    def holder(self, port: int) -> str:
        """Return the container or program that has a TCP port of this host, or "". It blocks."""
        return next(iter(self._host_ports.users(Protocol.TCP, port).values()), "")

    def container_at(self, port: int) -> str:
        """Return the container that has reserved a TCP port for IPv4, or ""."""
        holders = self._host_ports.sandboxes(Protocol.TCP, port)
        return next((holder for address, holder in holders.items() if ":" not in address), "")

    async def start(self, work: Work, balancers: Balancers) -> None:
        """Protect Shoal's ports from containers in the host's rules, too."""
        self._work, self._balancers = work, balancers
        await self._keep(self._api_ports, self._always)

    async def join(self, cluster_port: int, data_path_port: int) -> None:
        """Reserve the cluster's ports, now that the node has joined. Managers listen on `cluster_port`."""
        data_path = (("udp", port) for port in data_path_ports(data_path_port))
        await self._keep({*self._api_ports, cluster_port}, {*self._always, ("tcp", cluster_port), *data_path})

    async def leave(self) -> None:
        """Release the cluster's ports, now that the node has left."""
        self._volumes = frozenset()
        await self._keep(self._api_ports, self._always)

    def share(self, ports: Collection[int], opened: Collection[int]) -> None:
        """Let the HTTP ingress, which has `opened` some ports already, listen behind these of the mesh."""
        self._shared = frozenset(("tcp", port) for port in ports)
        self._host_ports.share(self._shared)
        if self._shared:
            self._host_ports.keep(self.all | {("tcp", port) for port in opened})

    async def keep_ingress(self, ports: Collection[int]) -> None:
        """Reserve the TCP ports that the HTTP ingress has opened, in place of those that it had."""
        before, self._ingress = self._ingress, frozenset(("tcp", port) for port in ports)
        if before != self._ingress:
            await self._work.run(self._balancers.host.tell_http, tuple(ports))
        wanted = self._others | self._ingress | self._volumes | self._web
        if (self.all, self._unpublishable) != (wanted, wanted - self._forwarded):
            await self._apply()

    async def keep_volumes(self, port: int | None) -> None:
        """Reserve the port of the sync volumes' tunnels, for WireGuard and DRBD. None releases it."""
        self._volumes = frozenset() if port is None else frozenset((("udp", port), ("tcp", port)))
        await self._apply()

    async def keep_web(self, port: int) -> None:
        """Reserve the TCP port of the web page. 0 releases it."""
        self._web = frozenset((("tcp", port),) if port else ())
        await self._apply()

    async def _keep(self, protected: Collection[int], ports: Collection[tuple[str, int]]) -> None:
        self._others = frozenset(ports)
        await self._apply()
        await self._work.run(self._balancers.host.protect, protected)

    @property
    def _forwarded(self) -> frozenset[tuple[str, int]]:
        return self._shared & self._ingress

    async def _apply(self) -> None:
        self.all = self._others | self._ingress | self._volumes | self._web
        self._host_ports.keep(self.all)
        self._unpublishable = self.all - self._forwarded
        await self._work.run(self._balancers.host.keep, self._unpublishable)
