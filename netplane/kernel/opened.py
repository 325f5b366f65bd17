"""Opens the kernel resources that a host's network plane holds."""

import socket
from dataclasses import dataclass

from netplane.kernel import netns
from netplane.kernel.libnftables import LibNftables
from netplane.kernel.netlink.route_events import RouteWatch
from netplane.kernel.netlink.wire import NETFILTER, ROUTE, NetlinkSocket


@dataclass(frozen=True)
class Opened:
    """This class holds the plane's sockets, for one thread at a time. The reader of `routes` closes it."""

    claim: socket.socket
    routes: RouteWatch
    host: NetlinkSocket
    flows: NetlinkSocket
    rules: LibNftables

    @classmethod
    def open(cls) -> "Opened":
        """Claim the host's network namespace and open the sockets. Raises NamespaceTaken."""
        claim = netns.claim()
        routes = RouteWatch()  # first, to miss nothing that others do to what is made now
        return cls(claim, routes, NetlinkSocket(ROUTE), NetlinkSocket(NETFILTER), LibNftables())

    def close(self) -> None:
        """Close the sockets; devices and rules stay."""
        self.rules.close()
        self.host.close()
        self.flows.close()
        self.claim.close()
