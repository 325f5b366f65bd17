"""A cluster of network planes, which are told what managers would tell them."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import Subnet
from cluster.protocol.dataplane import (
    DataplaneChanges,
    EndpointRecord,
    NetworkRecord,
    PeerRecord,
    PublishedPort,
    ServiceRecord,
    address6_for,
)
from cluster.values.ports import Protocol
from netplane.model import Attachment, SandboxSpec
from tests.support.cluster import eventually
from tests.support.network_lab import Host, Lab

INGRESS, APP = "ingress-id", "app-id"
INGRESS6, APP6 = "fd00:0:0:1000::/64", "fd00:0:0:1001::/64"
VIP = "10.0.1.2"
PORT = 8080


def six(address: str) -> str:
    """The IPv6 address that goes with one in the network APP."""
    return address6_for(APP6, address).partition("/")[0]


class Cluster:
    """Hosts that are told what managers would tell them."""

    def __init__(self, lab: Lab, hosts: int) -> None:
        self.lab = lab
        self.client = lab.namespace()
        lab.plug(self.client, "192.0.2.99/24")
        self.hosts = lab.hosts({f"host{i}": f"192.0.2.{i}" for i in range(1, hosts + 1)})
        self.endpoints: dict[str, EndpointRecord] = {}
        self.netns: dict[str, tuple[Host, str]] = {}
        for i, host in enumerate(self.hosts, 1):
            host.call("join", f"node{i}", host.address, 4789)
        self.base = DataplaneChanges(
            full=True,
            networks=(
                NetworkRecord(
                    id=INGRESS,
                    name="ingress",
                    driver="overlay",
                    subnets=(Subnet(subnet="10.0.0.0/24", gateway="10.0.0.1"),),
                    subnets6=(Subnet(subnet=INGRESS6, gateway="fd00:0:0:1000::1"),),
                    vni=4096,
                    ingress=True,
                ),
                NetworkRecord(
                    id=APP,
                    name="app",
                    driver="overlay",
                    subnets=(Subnet(subnet="10.0.1.0/24", gateway="10.0.1.1"),),
                    subnets6=(Subnet(subnet=APP6, gateway="fd00:0:0:1001::1"),),
                    vni=4097,
                ),
            ),
            peers=tuple(
                PeerRecord(
                    node_id=f"node{i}", address=host.address, addresses={INGRESS: f"10.0.0.{100 + i}/24"}
                )
                for i, host in enumerate(self.hosts, 1)
            ),
            services=(
                ServiceRecord(
                    network_id=INGRESS,
                    service_id="web",
                    name="web",
                    vip="10.0.0.2/24",
                    ports=(
                        PublishedPort(protocol=Protocol.TCP, published=PORT, target=80),
                        PublishedPort(protocol=Protocol.UDP, published=PORT, target=80),
                    ),
                ),
                ServiceRecord(
                    network_id=APP, service_id="web", name="web", aliases=("www",), vip=f"{VIP}/24"
                ),
                ServiceRecord(network_id=APP, service_id="flat", name="flat"),
            ),
        )
        self.tell(self.base)

    def tell(self, changes: DataplaneChanges) -> None:
        for host in self.hosts:
            host.apply(changes)

    def await_relay(self) -> None:
        """Wait until the first host's published ports answer at ::1, too: only then its rules are at rest."""
        chain = "nft list chain ip6 shoal relaying"
        eventually("the way to the relay is there", lambda: "redirect" in self.hosts[0].run(chain))

    def task(
        self,
        name: str,
        host: int,
        number: int,
        service: str = "web",
        *,
        ingress: bool = True,
        network: str = APP,
        listens_at: str = "",
        **spec: Any,
    ) -> str:
        """Create a task's sandbox with a server in it, and tell every host of it; its namespace's path."""
        place = self.hosts[host - 1]
        networks = [network, *([INGRESS] if ingress else [])]
        subnets = {each.id: each.subnets[0].subnet for each in self.base.networks}
        addresses = {each: subnets[each].replace(".0/", f".{number}/") for each in networks}
        internal = any(each.internal for each in self.base.networks if each.id == network)
        sandbox = place.create(
            SandboxSpec(
                id=f"{name}-box",
                hostname=name,
                attachments=tuple(Attachment(each, addresses[each]) for each in networks),
                task_id=name,
                service_id=service,
                **spec,
            )
        )
        self.lab.serve(place.pid, f"{name}@{listens_at}", sandbox["netns"])
        records = tuple(
            EndpointRecord(
                network_id=each,
                task_id=name,
                task_name=f"{service}.1.{name}",
                service_id=service,
                node_id=f"node{host}",
                address=addresses[each],
                internal=internal and each == INGRESS,
            )
            for each in networks
        )
        self.tell(DataplaneChanges(endpoints=records))
        for record in records:
            self.endpoints[f"{name}/{record.network_id}"] = record
        self.netns[name] = (place, sandbox["netns"])
        path: str = sandbox["netns"]
        return path

    def serving(self, name: str, *, serving: bool) -> None:
        records = tuple(
            replace(record, serving=serving)
            for key, record in self.endpoints.items()
            if key.startswith(f"{name}/")
        )
        self.tell(DataplaneChanges(endpoints=records))

    def ask(
        self,
        name: str,
        address: str,
        port: int = 80,
        count: int = 1,
        kind: str = "tcp",
        source_port: int = 0,
        patience: float = 3,
    ) -> list[str]:
        host, netns = self.netns[name]
        answers: list[str] = self.lab.peer(
            host.pid, "ask", address, port, count, kind, source_port, patience, netns=netns
        )
        return answers

    def resolve(self, name: str, query: str, kind: str = "A", over: str = "udp") -> dict[str, object]:
        host, netns = self.netns[name]
        answer: dict[str, object] = self.lab.peer(host.pid, "resolve", query, kind, over, netns=netns)
        return answer

    def through(
        self, host: int, count: int = 1, kind: str = "tcp", source_port: int = 0, patience: float = 3
    ) -> list[str]:
        answers: list[str] = self.lab.peer(
            self.client, "ask", f"192.0.2.{host}", PORT, count, kind, source_port, patience
        )
        return answers


OUTSIDE = "2001:db8::99"


def six_underlay(cluster: Cluster) -> None:
    """The hosts and the client are neighbours by IPv6, too."""
    for number, host in enumerate(cluster.hosts, 1):
        host.run(f"ip addr add 2001:db8::{number}/64 dev eth0 nodad")
    cluster.lab.run(cluster.client, f"ip addr add {OUTSIDE}/64 dev eth0 nodad")
