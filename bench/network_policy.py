"""The routing mesh and a service's address are measured with a network policy of 100 rules, and with none."""

from functools import partial

from bench import net_tools
from bench.cluster import SHOAL, Options, create, playground, running, sleepers, wait_running
from bench.east_west import NETWORK, place_service
from bench.net_tools import HTTP_PORT, Contest, Spot
from bench.report import Bar
from cluster.extensions.network_policy import LABEL
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground

ROUNDS = 15
RULES = 100
THROUGHPUT = 0.95
WITH, WITHOUT = "guarded", "open"
PUBLISHED = {WITH: 8081, WITHOUT: 8082}
MESH, VIRTUAL = "routing mesh", "service's address"
KINDS = {"requests/s": False, "connections/s": True}
"""Each kind says whether a request has a connection of its own."""


def policy() -> str:
    """Return the rules; the one that lets the client in is the last."""
    others = (f"{20000 + number}=client+stack:other{number}" for number in range(RULES - 1))
    return ",".join((*others, f"{HTTP_PORT}=client"))


def place_server(place: Playground, name: str) -> tuple[Spot, str]:
    """Make a service with a published port on host2; return where its task is, and its virtual address."""
    engine = place.engine("host1")
    spec = sleepers(name, 1, [NETWORK], ["node.hostname==host2"])
    spec["Labels"] = {LABEL: policy()} if name == WITH else {}
    spec["EndpointSpec"] = {"Ports": [{"PublishedPort": PUBLISHED[name], "TargetPort": HTTP_PORT}]}
    id = create(engine, spec)
    wait_running(engine, id, 1)
    (task,) = running(engine, id)
    network = engine.get(f"/networks/{NETWORK}")["Id"]
    addresses = engine.get(f"/services/{id}")["Endpoint"]["VirtualIPs"]
    virtual = next(each["Addr"] for each in addresses if each["NetworkID"] == network)
    spot = net_tools.container_spot(place, "host2", task["Status"]["ContainerStatus"]["ContainerID"])
    return spot, str(virtual).partition("/")[0]


def measure(options: Options) -> dict[tuple[str, str], Contest]:
    """Ask both services in turn, by way and kind. The mesh's client is outside, and asks host1."""
    with playground(SHOAL, 2, 1, options.image) as place, net_tools.unpacked() as tools:
        place.engine("host1").post("/networks/create", {"Name": NETWORK, "Driver": "overlay"})
        task, _, _ = place_service(place, "client", "host1")
        outside = net_tools.host_spot(place, CLIENT)
        node = place.host("host1").address
        for client in (task, outside):
            client.run("sysctl", "-qw", "net.ipv4.ip_local_port_range=1024 65535")
        places = {name: place_server(place, name) for name in (WITH, WITHOUT)}
        servers = {name: tools.web(spot) for name, (spot, _) in places.items()}
        contests: dict[tuple[str, str], Contest] = {}
        for kind, close in KINDS.items():
            ask = partial(tools.requests, close=close)
            contests[MESH, kind] = Contest(
                {name: partial(ask, outside, node, PUBLISHED[name], servers[name]) for name in places}
            )
            contests[VIRTUAL, kind] = Contest(
                {name: partial(ask, task, places[name][1], HTTP_PORT, servers[name]) for name in places}
            )
        for _ in range(options.rounds(ROUNDS)):
            for contest in contests.values():
                contest.round()
    return contests


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        f"A network policy of {RULES} rules against none",
        f"at least {THROUGHPUT} of the speed, by the routing mesh and by a service's address",
        ("way", "kind", "without", "with", "rate", "CPU", "failed"),
    )
    for (way, kind), contest in measure(options).items():
        rate, failed = contest.rates(WITH, WITHOUT), contest.failed(WITH) + contest.failed(WITHOUT)
        rates = (f"{contest.rate(name):,.0f}" for name in (WITHOUT, WITH))
        bar.rows.append((way, kind, *rates, f"{rate:.3f}", f"{contest.cpus(WITH, WITHOUT):.3f}", str(failed)))
        bar.check(rate >= THROUGHPUT and not failed, f"{way}, {kind}: {rate:.3f}, {failed} failed")
    bar.notes.append(f"wrk and nginx, across hosts; {options.rounds(ROUNDS)} {net_tools.METHOD}")
    return bar
