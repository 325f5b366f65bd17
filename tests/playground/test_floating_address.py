"""A floating address stays with one healthy ingress node, whatever happens to its holder."""

import json
import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.cluster import host_processes
from cluster.errors import Unavailable
from shoal.tools.playground import processes, underlay
from shoal.tools.playground.layout import CLIENT, UNDERLAY
from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.leader import leader

pytestmark = pytest.mark.playground

ADDRESS, ADDRESS6, PATH = "192.0.2.250", "2001:db8:1::250", "/shoal/ingress/addresses"


@contextmanager
def site(archive: Path, hosts: int, managers: int, *, own_port: bool = True) -> Iterator[Cluster]:
    """Ingress nodes, each with a task that has a host name and a published port."""
    settings = ("--http-port=80", "--metrics-addr=127.0.0.1:9323") if own_port else ()
    try:
        with (
            daemon_with_haproxy() as daemon,
            playground(hosts=hosts, managers=managers, daemon=daemon, daemon_args=settings) as cluster,
        ):
            cluster.load(archive)
            cluster.run(
                "shop",
                *("--label", "shoal.http.host=shop.example.org", "--label", "shoal.http.port=8080"),
                *("--publish", "8080:8080", "--stop-signal", "KILL"),
                *("--", "sh", "-c", "mkdir /www; echo shop > /www/index.html; exec httpd -f -p 8080 -h /www"),
                replicas=hosts,
            )
            yield cluster
    except Unavailable as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def three(archive: Path) -> Iterator[Cluster]:
    with site(archive, 3, 3) as cluster:
        yield cluster


@pytest.fixture
def cluster(three: Cluster) -> Iterator[Cluster]:
    """The module's cluster, whole again and without addresses after each test."""
    three.mark()
    yield three
    three.playground.heal()
    if off := [each.host.name for each in three.playground.states() if each.state == "off"]:
        three.playground.start(*off)
    three.wait_ready(3)
    engine = three.playground.engine("host1")
    for each in engine.get(PATH):
        engine.delete(f"{PATH}/{each['Address']}")
        eventually("the address is given up", lambda each=each: not holders(three, each["Address"]))


def holders(cluster: Cluster, address: str = ADDRESS) -> list[str]:
    """The running hosts whose kernels have the address."""
    running = [each.host.name for each in cluster.playground.states() if each.state != "off"]
    return [
        host
        for host in running
        if cluster.playground.run(host, ["ip", "-o", "addr", "show", "to", address]).stdout
    ]


def shown(cluster: Cluster, host: str = "host1") -> Json:
    status, found = cluster.curl(host, "GET", PATH)
    return found[0] if status == 200 and found else {"Holder": "", "Standbys": [], "Problems": []}


def add(cluster: Cluster, address: str = ADDRESS, **options: object) -> str:
    """Add an address, and return its holder once all other hosts stand by."""
    cluster.playground.engine("host1").post(PATH, {"Address": address, **options})
    return settled(cluster)


def settled(cluster: Cluster) -> str:
    others = len(cluster.hosts) - 1
    return eventually(
        "a holder and its standbys",
        lambda: len((row := shown(cluster))["Standbys"]) == others and row["Holder"],
    )


def is_well(cluster: Cluster, holder: str) -> bool:
    row = shown(cluster)
    return row["Holder"] == holder and not any(each.startswith(f"{holder}:") for each in row["Problems"])


def served(cluster: Cluster, port: int = 80) -> bool:
    words = ("curl", "-fsS", "-m", "1", "-H", "Host: shop.example.org", f"http://{ADDRESS}:{port}/")
    return cluster.from_client(*words).stdout.strip() == "shop"


def moved_from(cluster: Cluster, old: str, address: str = ADDRESS) -> str:
    return eventually(
        f"one other than {old} has it",
        lambda: len(now := holders(cluster, address)) == 1 and now != [old] and now[0],
    )


def typed(cluster: Cluster, directory: Path, commands: str) -> None:
    reader = at_a_host(cluster.playground, Path(tempfile.mkdtemp(dir=directory)))
    try:
        reader.run(commands)
    finally:
        reader.close()


def router(cluster: Cluster) -> int:
    return processes.inits(cluster.playground.layout.directory)[UNDERLAY]


@contextmanager
def frozen(cluster: Cluster, host: str, word: str) -> Iterator[None]:
    pids = [pid for pid, line in host_processes(cluster.playground, host).items() if word in line]
    assert pids
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def test_the_manual_s_address_serves_names_and_ports_and_leaves_a_drained_node(
    cluster: Cluster, tmp_path: Path
) -> None:
    typed(
        cluster,
        tmp_path,
        block("docs/how-to/floating-address.md", "shoal ingress address add 192.0.2.250").text,
    )
    old = settled(cluster)
    eventually("it alone has it", lambda: holders(cluster) == [old])
    eventually("names and ports are served", lambda: served(cluster) and served(cluster, 8080))
    assert ADDRESS not in cluster.playground.run(old, ["ip", "route", "get", "203.0.113.10"]).stdout
    metrics = cluster.playground.run(old, ["curl", "-fsS", "http://127.0.0.1:9323/metrics"]).stdout
    assert f'shoal_floating_address_held{{address="{ADDRESS}"}} 1' in metrics
    assert cluster.playground.engine("host1").get("/shoal/overview")["FloatingAddresses"][0]["Holder"] == old
    cluster.docker("node", "update", "--availability", "drain", old)
    try:
        new = moved_from(cluster, old)
        eventually("it is served", lambda: served(cluster))
    finally:
        cluster.docker("node", "update", "--availability", "active", old)
    assert settled(cluster) == new
    typed(cluster, tmp_path, block("docs/how-to/floating-address.md", "shoal ingress address rm").text)
    eventually("it is given up", lambda: not holders(cluster))


def test_clients_are_served_again_when_the_leader_holds_it_and_loses_power(cluster: Cluster) -> None:
    old, engine = leader(cluster, "host1"), cluster.playground.engine("host1")
    engine.post(PATH, {"Address": ADDRESS, "Constraints": [f"node.hostname=={old}"]})
    eventually("it is served", lambda: served(cluster))
    assert add(cluster) == old
    # The router forgets nothing by itself, so that only an announcement can lead it to the next holder.
    underlay.ip_batch(
        router(cluster),
        [f"ntable change name arp_cache dev {underlay.BRIDGE} base_reachable 3600000 delay_probe 3600000"],
    )
    cluster.playground.kill(old)
    new = moved_from(cluster, old)
    eventually("it is served again", lambda: served(cluster) and served(cluster, 8080))
    cluster.playground.start(old)
    cluster.wait_ready(3)
    assert settled(cluster) == new


def test_a_command_moves_it_and_its_failure_is_shown(cluster: Cluster, tmp_path: Path) -> None:
    routes = tmp_path / "routes"
    typed(
        cluster,
        tmp_path,
        block("docs/how-to/floating-address.md", "shoal ingress address add 198.51.100.7").text,
    )
    said = "the command ended with status 127 (/bin/sh"
    eventually("the failure is shown", lambda: said in " ".join(shown(cluster)["Problems"]))
    assert said in " ".join(cluster.playground.engine("host1").get("/shoal/overview")["Problems"])
    holder = add(cluster, "198.51.100.7", Command=f"echo $SHOAL_ADDRESS $SHOAL_NODE > {routes}")
    told = f"198.51.100.7 {holder}\n"
    eventually("the command has run", lambda: routes.exists() and routes.read_text() == told)
    eventually("it alone has it", lambda: holders(cluster, "198.51.100.7") == [holder])


@pytest.mark.long
def test_a_cut_off_or_frozen_holder_loses_it(cluster: Cluster) -> None:
    old = add(cluster)
    cluster.playground.partition(old, [host for host in cluster.hosts if host != old])
    new = moved_from(cluster, old)
    eventually("it is served", lambda: served(cluster))
    cluster.playground.heal()
    assert settled(cluster) == new
    with frozen(cluster, new, "--http-port=80"):
        moved_from(cluster, new)


@pytest.mark.long
def test_it_leaves_a_node_whose_proxy_hangs_or_whose_shoald_stops(cluster: Cluster) -> None:
    old = add(cluster)
    with frozen(cluster, old, "haproxy -"):
        new = moved_from(cluster, old)
    assert settled(cluster) == new
    cluster.playground.restart_daemon(new)
    moved_from(cluster, new)
    eventually("it is served", lambda: served(cluster))


@pytest.mark.long
def test_an_address_that_another_machine_has_is_not_taken(cluster: Cluster) -> None:
    cluster.playground.engine("host1").post(PATH, {"Address": "192.0.2.1"})
    eventually("it is told", lambda: "(02:53:00:00:00:01) answers" in " ".join(shown(cluster)["Problems"]))
    assert not holders(cluster, "192.0.2.1")


@pytest.mark.long
def test_an_ipv6_address_is_advertised_and_is_no_source(cluster: Cluster) -> None:
    place = cluster.playground
    underlay.ip_batch(router(cluster), [f"addr replace 2001:db8:1::1/64 dev {underlay.BRIDGE} nodad"])
    for host in cluster.hosts:
        place.run(host, ["ip", "addr", "replace", f"2001:db8:1::1{host[-1]}/64", "dev", "eth0", "nodad"])
    old = add(cluster, ADDRESS6)
    assert ADDRESS6 not in place.run(old, ["ip", "route", "get", "2001:db8:1::251"]).stdout
    watcher = next(
        host for host in reversed(cluster.hosts) if host != old and host != shown(cluster)["Standbys"][0]
    )
    fetch = ["curl", "-fsS", "-m", "1", "-H", "Host: shop.example.org", f"http://[{ADDRESS6}]/"]
    eventually("it is served", lambda: place.run(watcher, fetch).stdout.strip() == "shop")
    (new,) = set(cluster.hosts) - {old, watcher}
    place.engine("host1").post(PATH, {"Address": ADDRESS6, "Constraints": [f"node.hostname=={new}"]})
    assert moved_from(cluster, old, ADDRESS6) == new

    def neighbour() -> str:
        return json.loads(place.run(watcher, ["ip", "-j", "neigh", "show", ADDRESS6]).stdout)[0]["lladdr"]

    eventually(
        "a neighbour learns it unasked", lambda: neighbour() == underlay.mac_address(cluster.address(new))
    )


@pytest.mark.long
def test_it_outlasts_the_only_manager_s_shoald(archive: Path) -> None:
    """Each wait lasts longer than the address's lifetime: the kernel counts the seconds."""
    with site(archive, 2, 1) as cluster:
        place = cluster.playground
        place.engine("host1").post(PATH, {"Address": ADDRESS, "Constraints": ["node.role==manager"]})
        eventually("it is served", lambda: served(cluster))
        for holder in ("host1", "host2"):
            place.stop_daemon("host1")
            place.run(CLIENT, ["sleep", "5"])
            assert holders(cluster) == [holder]
            assert served(cluster)
            place.restart_daemon("host1")
            cluster.wait_ready(1)
            # A holder that does not know its HTTP routes yet would rightly lose it to a standby.
            eventually("its holder is well", lambda holder=holder: is_well(cluster, holder))
            assert add(cluster) == holder


@pytest.mark.long
def test_it_stays_through_changes_of_the_cluster_s_ingress(archive: Path, tmp_path: Path) -> None:
    changes = ("enable", "update --http-port 8000", "disable", "enable", "disable")
    with site(archive, 3, 1, own_port=False) as cluster:
        old = add(cluster)
        for change in changes:
            typed(cluster, tmp_path, f"shoal ingress {change}")
            assert settled(cluster) == old
        assert add(cluster, Interface="eth0") == old
        assert holders(cluster) == [old]
