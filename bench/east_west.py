"""A service's virtual address against its task's own."""

from functools import partial

from bench import net_tools
from bench.cluster import SHOAL, Options, create, playground, running, sleepers, wait_running
from bench.net_tools import HTTP_PORT, Contest, Sample, Spot, Tools
from bench.report import Bar
from shoal.client.engine.requests import Engine
from shoal.tools.playground.playground import Playground

ROUNDS = 15
HOSTS = 2
NETWORK = "shop"
THROUGHPUT, CPU = 0.95, 1.10
KINDS = {"keep-alive": "requests/s", "connections": "connections/s", "stream": "Gb/s"}
PLACES = {"near": "the same host", "far": "across hosts"}


def place_service(place: Playground, name: str, host: str) -> tuple[Spot, str, str]:
    """A service of one sleeping task on a host: where it is, its own address, its virtual address."""
    engine = place.engine("host1")
    id = create(engine, sleepers(name, 1, [NETWORK], [f"node.hostname=={host}"]))
    wait_running(engine, id, 1)
    (task,) = running(engine, id)
    own = str(task["NetworksAttachments"][0]["Addresses"][0]).partition("/")[0]
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    return net_tools.container_spot(place, host, container), own, virtual(engine, id)


def virtual(engine: Engine, service: str) -> str:
    """A service's first virtual address."""
    endpoint = engine.get(f"/services/{service}")["Endpoint"]
    return str(endpoint["VirtualIPs"][0]["Addr"]).partition("/")[0]


def ways(
    tools: Tools, client: Spot, addresses: dict[str, str], web: int, sink: int
) -> dict[str, dict[str, partial[Sample]]]:
    """By kind and address: what takes a sample."""
    found: dict[str, dict[str, partial[Sample]]] = {kind: {} for kind in KINDS}
    for name, address in addresses.items():
        for kind, close in (("keep-alive", False), ("connections", True)):
            found[kind][name] = partial(tools.requests, client, address, HTTP_PORT, web, close=close)
        found["stream"][name] = partial(tools.stream, client, address, sink)
    return found


def shown(kind: str, rate: float) -> str:
    """A rate."""
    return f"{rate / 1e9:.2f}" if kind == "stream" else f"{rate:,.0f}"


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "17. East-west: a service's address against the task's own",
        f"at least {THROUGHPUT} of the throughput, at most {CPU} of the CPU for a connection",
        ("way", "kind", "direct", "CPU", "service's address", "CPU", "rate", "CPU", "failed"),
    )
    contests: dict[tuple[str, str], Contest] = {}
    with playground(SHOAL, HOSTS, 1, options.image) as place, net_tools.unpacked() as tools:
        place.engine("host1").post("/networks/create", {"Name": NETWORK, "Driver": "overlay"})
        client, _, _ = place_service(place, "client", "host1")
        client.run("sysctl", "-qw", "net.ipv4.ip_local_port_range=1024 65535")
        for name, host in (("near", "host1"), ("far", "host2")):
            spot, own, vip = place_service(place, name, host)
            found = ways(tools, client, {"direct": own, "vip": vip}, tools.web(spot), tools.sink(spot))
            contests |= {(name, kind): Contest(dict(found[kind])) for kind in KINDS}
        for _ in range(options.rounds(ROUNDS)):
            for contest in contests.values():
                contest.round()
        led = "rules" if client.translated(vip) else "connect()"
    verdicts(bar, contests)
    bar.notes.append(f"A service's address is led to its task by {led}.")
    bar.notes.append(
        "wrk (32 connections, a thread), nginx (one process) and iperf3 (one stream) in the networks of "
        f"tasks; {options.rounds(ROUNDS)} {net_tools.METHOD}"
    )
    return bar


def verdicts(bar: Bar, contests: dict[tuple[str, str], Contest]) -> None:
    """Judge, and show the figures."""
    for (name, kind), contest in contests.items():
        rate, cpu = contest.rates("vip", "direct"), contest.cpus("vip", "direct")
        unit = "ms/GB" if kind == "stream" else "µs"
        bar.rows.append(
            (
                *(PLACES[name], KINDS[kind], shown(kind, contest.rate("direct"))),
                *(f"{contest.cpu('direct'):.1f} {unit}", shown(kind, contest.rate("vip"))),
                *(f"{contest.cpu('vip'):.1f} {unit}", f"{rate:.3f}", f"{cpu:.3f}"),
                str(sum(map(contest.failed, ("direct", "vip")))),
            )
        )
        bar.check(rate >= THROUGHPUT, f"{PLACES[name]}, {KINDS[kind]}: {rate:.3f} of direct")
        if kind == "connections":
            bar.check(cpu <= CPU, f"{PLACES[name]}: {cpu:.3f} of direct's CPU for a connection")
