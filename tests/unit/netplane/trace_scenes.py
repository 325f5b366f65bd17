"""A fake kernel, and the networks in which tests trace packets."""

import ipaddress
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cluster.objects import Subnet
from cluster.protocol.dataplane import (
    DataplaneChanges,
    EndpointRecord,
    NetworkRecord,
    PeerRecord,
    PublishedPort,
    ServiceRecord,
)
from cluster.values.ports import Protocol
from netplane.firewalls.ruleset import Chain, Table, Verdict
from netplane.kernel.links import Link
from netplane.model import Attachment, HostPort, Interface, Mode, Sandbox, SandboxRecord, SandboxSpec, Segment
from netplane.networks.records import ClusterRecords
from netplane.trace.model import Scene, Trace, parse_target
from netplane.trace.walk import trace
from tests.support.netplane_texts import build_zone

FORWARD = Table("inet", "other", {"f": Chain("f", (), "forward", Verdict.DROP)})
VIP, HERE, THERE = "10.0.1.2", "10.0.1.10", "10.0.1.11"


@dataclass
class FakeKernel:
    """Holds what it should, until a test changes that."""

    up: dict[str, Link] = field(
        default_factory=lambda: {
            name: Link(index, name, "", 1450)
            for index, name in enumerate(("p-client", "p-web", "br-app", "vx-app", "br-ing", "vx-ing"), 1)
        }
    )
    vips: dict[str, Sequence[str]] = field(default_factory=lambda: {VIP: (HERE, THERE)})
    programs: dict[str, Sequence[str]] = field(default_factory=dict)
    ports: dict[int, Sequence[str]] = field(default_factory=lambda: {8080: ("10.9.0.10",)})
    ports6: dict[int, Sequence[str]] = field(default_factory=dict)
    entries: dict[str, str] = field(default_factory=lambda: {THERE: "192.0.2.2"})
    open: dict[int, Collection[str] | None] = field(default_factory=lambda: {80: {"0.0.0.0"}})
    open_on_host: dict[int, Collection[str]] = field(default_factory=dict)
    mtu: int = 1500
    connected: list[tuple[Path | None, str, int]] = field(default_factory=list)

    async def links(self) -> Mapping[str, Link]:
        return self.up

    async def addresses(self) -> Collection[str]:
        return {"127.0.0.1", "192.0.2.1", "2001:db8::1"}

    async def mtu_of(self, address: str) -> int:
        return self.mtu

    async def backends(self, netns: Path, address: str) -> Sequence[str] | None:
        return self.vips.get(address)

    async def at_connect(self, network_id: str, address: str) -> Sequence[str] | None:
        return self.programs.get(address) if network_id == "app" else None

    async def published(self, protocol: str, port: int, *, ipv6: bool = False) -> Sequence[str] | None:
        return (self.ports6 if ipv6 else self.ports).get(port)

    async def tunnels(self, index: int) -> Mapping[str, str]:
        return self.entries

    async def listening(self, netns: Path | None, protocol: str, port: int) -> Collection[str] | None:
        return (self.open if netns is not None else self.open_on_host).get(port, ())

    async def connect(self, netns: Path | None, address: str, port: int) -> str:
        self.connected.append((netns, address, port))
        return "Connection refused" if port != 80 else ""


def sandbox(name: str, *places: tuple[str, str, str], task: str = "", **ports: int) -> SandboxRecord:
    interfaces = tuple(
        Interface(network, f"eth{n}", 11 + n, port, 1450, address, 24, "", gateway="10.0.1.1")
        for n, (network, address, port) in enumerate(places)
    )
    bound = tuple(HostPort(Protocol.TCP, published, target) for published, target in ((9000, 80),) if ports)
    mode = Mode.PRIVATE if places else Mode.NONE
    attachments = tuple(Attachment(network, names=() if task else (name,)) for network, *_ in places)
    return SandboxRecord(
        SandboxSpec(f"{name}-id", mode=mode, attachments=attachments, task_id=task, service_id=task and "s"),
        Sandbox(f"{name}-id", Path(f"/run/{name}"), ports=bound),
        interfaces,
        dns_port=4242 if any(network != "bridge" for network, *_ in places) else 0,
    )


def endpoint(
    task: str, node: str, address: str, network: str = "app", *, serving: bool = True
) -> EndpointRecord:
    return EndpointRecord(network, task, f"web.1.{task}", "s", node, f"{address}/24", serving=serving)


def scene(*endpoints: EndpointRecord, firewalls: Sequence[Table] = ()) -> Scene:
    records = ClusterRecords()
    port = PublishedPort(Protocol.TCP, 8080, 80)
    records.apply(
        DataplaneChanges(
            full=True,
            networks=(
                NetworkRecord("app", "app", "overlay", (Subnet("10.0.1.0/24", "10.0.1.1"),), vni=4097),
                NetworkRecord("red", "red", "overlay", (Subnet("10.0.2.0/24", "10.0.2.1"),), vni=4098),
                NetworkRecord(
                    "ing", "ingress", "overlay", (Subnet("10.9.0.0/24", "10.9.0.1"),), vni=4096, ingress=True
                ),
            ),
            peers=(PeerRecord("node1", "192.0.2.1"), PeerRecord("node2", "192.0.2.2")),
            services=(
                ServiceRecord("app", "s", "web", vip=f"{VIP}/24"),
                ServiceRecord("ing", "s", "web", vip="10.9.0.2/24", ports=(port,)),
                ServiceRecord("red", "r", "far", vip="10.0.2.2/24"),
            ),
            endpoints=endpoints
            or (
                endpoint("t1", "node1", HERE),
                endpoint("t2", "node2", THERE),
                endpoint("t1", "node1", "10.9.0.10", "ing"),
            ),
        )
    )
    sandboxes = {
        each.sandbox.id: each
        for each in (
            sandbox("client", ("app", "10.0.1.20", "p-client")),
            sandbox("alone", ("bridge", "172.17.0.2", "p-client"), ports=1),
            sandbox("none"),
            sandbox("web", ("app", HERE, "p-web"), ("ing", "10.9.0.10", "p-web"), task="t1"),
        )
    }

    def segment(network: str, subnet: str, bridge: str) -> Segment:
        net = ipaddress.IPv4Network(subnet)
        return Segment(network, bridge, 1, 1450, net, str(net[1]), ingress=network == "ing")

    return Scene(
        node="host1",
        node_id="node1",
        tunnel_address="192.0.2.1",
        records=records,
        sandboxes=sandboxes,
        segments={
            "app": segment("app", "10.0.1.0/24", "br-app"),
            "ing": segment("ing", "10.9.0.0/24", "br-ing"),
            "bridge": segment("bridge", "172.17.0.0/16", "br-app"),
        },
        local={},
        zone_of=lambda network: build_zone(
            network,
            records.services(network),
            records.endpoints(network),
            (),
            lambda service: records.serving(network, service),
        ),
        firewalls=firewalls,
        device_names=lambda network: (f"br-{network}", f"vx-{network}"),
    )


async def walked(
    source: str, destination: str, kernel: FakeKernel | None = None, at: Scene | None = None, **options: bool
) -> Trace:
    return await trace(at or scene(), kernel or FakeKernel(), source, parse_target(destination), **options)


def stops(found: Trace) -> str:
    """Where it stops, and what it said."""
    assert not found.arrives
    assert found.advice
    first = next(step for step in found.steps if not step.good)
    assert first.text in found.summary
    return f"{first.stage}: {first.text}"
