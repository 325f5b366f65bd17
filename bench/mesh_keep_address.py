"""The routing mesh, which keeps the client's address, against plain routing and the previous version."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from bench import net_tools
from bench.cluster import (
    FAST_PATH,
    SHOAL,
    Json,
    Options,
    create,
    playground,
    released,
    running,
    sleepers,
    until,
    wait_running,
)
from bench.net_tools import HTTP_PORT, Contest, Sample, Spot, host_spot
from bench.plain_hosts import SERVER, PlainHosts
from bench.report import Bar
from bench.web import PORT
from shoal.tools.playground.layout import CLIENT, CLIENT_ADDRESS
from shoal.tools.playground.playground import Playground
from tests.support.releases import RELEASES

PREVIOUS = RELEASES[-1]
ROUNDS = 25
HOSTS = 2
KEEP_ALIVE, CONNECTIONS = 0.95, 0.9
MESH, LOCAL, PLAIN = "mesh, task on another host", "mesh, task on the entry host", "routed, no NAT"
EARLIER, OF_EARLIER = f"mesh of {PREVIOUS}, task on another host", 0.95
KINDS = {"keep-alive": KEEP_ALIVE, "connections": CONNECTIONS}


def published(name: str, port: int, host: str) -> Json:
    """The spec of a service of one task on a host, its port published on every node."""
    spec = sleepers(name, 1, (), [f"node.hostname=={host}"])
    wanted = {"TargetPort": HTTP_PORT, "PublishedPort": port, "Protocol": "tcp", "PublishMode": "ingress"}
    return spec | {"EndpointSpec": {"Ports": [wanted]}}


def place_task(place: Playground, name: str, port: int, host: str) -> Spot:
    """Start the service; where its task is."""
    engine = place.engine("host1")
    id = create(engine, published(name, port, host))
    wait_running(engine, id, 1)
    (task,) = running(engine, id)
    return net_tools.container_spot(place, host, task["Status"]["ContainerStatus"]["ContainerID"])


def succeeds(place: Playground, command: list[str]) -> bool:
    """Whether the client can do that."""
    return place.run(CLIENT, command).returncode == 0


def measure(flags: tuple[str, ...], options: Options) -> dict[str, Contest]:
    """Measure each kind of requests over each way in turn, with these flags for shoald."""
    today, earlier = (replace(each, command=(*each.command, *flags)) for each in (SHOAL, released(PREVIOUS)))
    with (
        playground(today, HOSTS, 1, options.image) as place,
        playground(earlier, HOSTS, 1, options.image) as earlier_place,
        net_tools.unpacked() as tools,
        PlainHosts(place) as plain,
    ):

        def load(cluster: Playground, task: Spot, address: str, port: int) -> Callable[..., Sample]:
            client = host_spot(cluster, CLIENT)
            client.run("sysctl", "-qw", "net.ipv4.ip_local_port_range=1024 65535")
            # Each request's source is verified: for another than the client's address there is no 200.
            server = tools.web(task, only=CLIENT_ADDRESS)
            ask = ["curl", "-fsS", "-m", "2", f"http://{address}:{port}/"]
            until(f"{address}:{port} answers", partial(succeeds, cluster, ask))
            return partial(tools.requests, client, address, port, server)

        entry, far = place.host("host1").address, place_task(place, "far", PORT, "host2")
        loads = {
            EARLIER: load(earlier_place, place_task(earlier_place, "far", PORT, "host2"), entry, PORT),
            MESH: load(place, far, entry, PORT),
            PLAIN: load(place, far.in_network_of(plain.route_through()), SERVER, HTTP_PORT),
            LOCAL: load(place, place_task(place, "near", PORT + 1, "host1"), entry, PORT + 1),
        }
        contests = {
            kind: Contest({way: partial(each, close=kind == "connections") for way, each in loads.items()})
            for kind in KINDS
        }
        for _ in range(options.rounds(ROUNDS)):
            for contest in contests.values():
                contest.round()
    return contests


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "18. The routing mesh against plain routing",
        "the client's address kept, against plain routing without NAT: with the fast path at least "
        f"{KEEP_ALIVE} of the requests a second on keep-alive, {CONNECTIONS} of the connections a second; "
        f"with and without it, at least {OF_EARLIER} of the rates of {PREVIOUS}",
        ("run", "way", *(word for kind in KINDS for word in (f"{kind}: /s", "CPU", "rate", "CPU"))),
    )
    runs = {FAST_PATH: measure(("--network-fast-path",), options), SHOAL: measure((), options)}
    for kind, contest in runs[FAST_PATH].items():
        ratio, cpu = contest.rates(MESH, PLAIN), contest.cpus(MESH, PLAIN)
        bar.check(ratio >= KINDS[kind], f"{kind}: {ratio:.3f} of plain routing, {cpu:.2f} of its CPU")
    failed = 0
    for daemon, contests in runs.items():
        for kind, contest in contests.items():
            ratio = contest.rates(MESH, EARLIER)
            bar.check(ratio >= OF_EARLIER, f"{daemon.name}, {kind}: {ratio:.3f} of {PREVIOUS}")
        for way in (MESH, EARLIER, PLAIN, LOCAL):
            cells = []
            for contest in contests.values():
                failed += contest.failed(way)
                cells += [f"{contest.rate(way):,.0f}", f"{contest.cpu(way):.1f} µs"]
                cells += [f"{contest.rates(way, PLAIN):.3f}", f"{contest.cpus(way, PLAIN):.3f}"]
            bar.rows.append((daemon.name, way, *cells))
    bar.check(not failed, f"{failed} requests without a 200 for the client's own address")
    bar.notes += [
        "The server answers 200 only to the client's own address, in every way and to every request. Plain: "
        "two namespaces on the same underlay with a bridge and VXLAN like Shoal's, and nothing else: no "
        "rules, no NAT, no connection tracking.",
        f"wrk outside the cluster (32 connections, a thread), nginx (one process); "
        f"{options.rounds(ROUNDS)} {net_tools.METHOD}",
    ]
    return bar
