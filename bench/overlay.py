"""An overlay between two hosts, with the fast path and without it, against VXLAN alone and a plain veth."""

from functools import partial

from bench import net_tools
from bench.cluster import FAST_PATH, SHOAL, Options, playground
from bench.east_west import NETWORK, place_service
from bench.net_tools import Contest
from bench.peer import Daemon
from bench.plain_hosts import ADDRESSES, TUNNELLED, PlainHosts
from bench.report import Bar

ROUNDS = 25
THROUGHPUT, CPU = 0.9, 1.1
OVERLAY, VXLAN, PLAIN = "overlay", "VXLAN alone", "plain veth"


def measure(daemon: Daemon, options: Options) -> Contest:
    """One stream over each way, in turn."""
    with playground(daemon, 2, 1, options.image) as place, net_tools.unpacked() as tools:
        place.engine("host1").post("/networks/create", {"Name": NETWORK, "Driver": "overlay"})
        client, _, _ = place_service(place, "client", "host1")
        server, address, _ = place_service(place, "server", "host2")
        with PlainHosts(place) as plain:
            plain.tunnel()
            one = client.in_network_of(plain.spots[0])
            sink = tools.sink(server.in_network_of(plain.spots[1]))
            contest = Contest(
                {
                    OVERLAY: partial(tools.stream, client, address, tools.sink(server)),
                    VXLAN: partial(tools.stream, one, TUNNELLED[1], sink),
                    PLAIN: partial(tools.stream, one, ADDRESSES[1], sink),
                }
            )
            for _ in range(options.rounds(ROUNDS)):
                contest.round()
    return contest


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "An overlay against VXLAN alone",
        f"with the fast path at least {THROUGHPUT} of its throughput, at most {CPU} of its CPU",
        ("run", "way", "Gb/s", "CPU, ms/GB", "throughput", "CPU"),
    )
    contests = {daemon: measure(daemon, options) for daemon in (FAST_PATH, SHOAL)}
    for daemon, contest in contests.items():
        for way in contest.ways:
            figures = (
                contest.rate(way) / 1e9,
                contest.cpu(way),
                contest.rates(way, VXLAN),
                contest.cpus(way, VXLAN),
            )
            bar.rows.append((daemon.name, way, *(f"{each:.2f}" for each in figures)))
    ratio, cost = contests[FAST_PATH].rates(OVERLAY, VXLAN), contests[FAST_PATH].cpus(OVERLAY, VXLAN)
    bar.check(ratio >= THROUGHPUT, f"{ratio:.3f} of the throughput")
    bar.check(cost <= CPU, f"{cost:.3f} of the CPU")
    bar.notes.append(f"iperf3, one stream; {options.rounds(ROUNDS)} {net_tools.METHOD}")
    return bar
