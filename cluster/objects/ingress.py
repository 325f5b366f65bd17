"""These records hold the cluster's settings of the HTTP ingress, and the part of them that a node gets."""

from cluster.objects.base import Record


class Edge(Record, frozen=True):
    """These settings hold for all requests, on each node that takes any.

    `trusted_proxies` are subnets in their shortest form. With `proxy_protocol` each connection from one of
    them begins with a PROXY header.
    """

    trusted_proxies: tuple[str, ...] = ()
    proxy_protocol: bool = False
    access_log: bool = False


class Ingress(Record, frozen=True):
    """`shoal ingress` stores these settings. `enabled` and `constraints` say which nodes open the ports; the
    others also hold for nodes that have ports of their own. Port 0 stays closed."""

    enabled: bool = False
    http_port: int = 80
    https_port: int = 443
    constraints: tuple[str, ...] = ()
    edge: Edge = Edge()
    acme_directory: str = ""
    acme_email: str = ""
    acme_ca: str = ""  # PEM
    acme_profile: str = ""
    acme_eab_id: str = ""
    acme_eab_key: str = ""  # never shown
    acme_dns_server: str = ""
    acme_dns_key: str = ""  # never shown
    acme_dns_command: str = ""  # never shown: it may hold a token
    acme_dns_domains: tuple[str, ...] = ()  # names at and below these are checked by DNS-01
    acme_dns_wait: str = "60s"
    domain: str = ""  # the base domain: routes without a host name get one below it
    shared_ports: tuple[tuple[int, str], ...] = ()  # each with the name of the service that had it first

    def checks_by_dns(self, host: str) -> bool:
        """Return whether a name lies at or below a domain that is checked by DNS-01."""
        return any(f".{host}".endswith(f".{each}") for each in self.acme_dns_domains)

    @property
    def ports(self) -> frozenset[int]:
        """Return the TCP ports that the ingress takes on its nodes."""
        return frozenset((self.http_port, self.https_port)) - {0} if self.enabled else frozenset()


class NodeIngress(Record, frozen=True):
    """The leader tells a node which ports to open, if it has none of its own, and how to treat requests."""

    http_port: int = 0
    https_port: int = 0
    edge: Edge = Edge()
    shared_ports: tuple[int, ...] = ()  # while a service publishes one of these, it gets the connections
