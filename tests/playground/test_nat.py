"""Three hosts, each behind a NAT of its own: host1 and host2 in a cloud, host3 at a home without any
forwarded port."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from shoal.tools.playground.nat import private_address
from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.cluster import Cluster, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.tunnels import ran

pytestmark = [pytest.mark.playground, pytest.mark.story("translated"), pytest.mark.timeout(600)]

CLOUD, HOME = ("host1", "host2"), "host3"
SERVE = ("--", "sh", "-c", "hostname | tee /index.html; exec httpd -f -p 80 -h /")


@pytest.fixture(scope="module")
def translated(archive: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        try:
            daemon = stack.enter_context(daemon_with_haproxy())
        except Unavailable as error:
            pytest.skip(str(error))
        settings = {"daemon": daemon, "daemon_args": ("--http-port=80",)}
        cluster = stack.enter_context(playground(managers=1, nat=CLOUD, homes=(HOME,), **settings))
        cluster.load(archive)
        yield cluster


def serve(cluster: Cluster, host: str, network: str) -> None:
    """Run the service on-HOST there, which answers with that host's name at port 808N and by HTTP."""
    name = f"on-{host}"
    place = ("--constraint", f"node.hostname=={host}", "--hostname", host, "--network", network)
    doors = (
        "--publish",
        f"808{host[-1]}:80",
        "-l",
        f"shoal.http.host={name}.test",
        "-l",
        "shoal.http.port=80",
    )
    cluster.create(name, *place, *doors, *SERVE)


def answers(cluster: Cluster, entry: str, target: str) -> bool:
    """Whether a service answers at a node's mesh and HTTP ingress; the home is asked in its own network."""
    state = next(each for each in cluster.playground.states() if each.host.name == entry)
    box, address = (entry, private_address(state.host)) if entry == HOME else ("client", state.address)
    asking = ([f"{address}:808{target[-1]}"], ["-H", f"Host: on-{target}.test", address])
    return all(
        cluster.playground.run(box, ["curl", "-fsS", "-m", "2", *words]).stdout.strip() == target
        for words in asking
    )


def calls(cluster: Cluster, source: str, target: str) -> bool:
    """Whether one service gets another's page by name."""
    tasks = cluster.tasks_in(f"on-{source}", "running")
    script = f"timeout 2 wget -qO- http://on-{target}/ || true"
    return bool(tasks) and cluster.enter(tasks[0], script) == target


def all_reach_each_other(cluster: Cluster, hosts: tuple[str, ...]) -> None:
    for one, other in ((one, other) for one in hosts for other in hosts):
        eventually(f"{other} answers at {one}", lambda: answers(cluster, one, other), 90)  # noqa: B023
        eventually(f"{one} calls {other}", lambda: calls(cluster, one, other), 90)  # noqa: B023


def problems(cluster: Cluster) -> str:
    found = cluster.curl("host1", "GET", "/shoal/overview")[1]["Problems"]
    return "\n".join(each for each in found if "reach each other" in each)


def join_anew(cluster: Cluster, host: str) -> str:
    """Let a host leave and join; return the command's warnings."""
    old = cluster.nodes()[host]["ID"]
    cluster.docker("swarm", "leave", host=host)
    cluster.docker("node", "rm", "--force", old)
    token = cluster.docker("swarm", "join-token", "-q", "worker")
    done = cluster.playground.run(host, ["shoal", "swarm", "join", "--token", token, "192.0.2.11"], 120)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_plain_overlays_work_behind_one_to_one_nat(translated: Cluster) -> None:
    translated.docker("network", "create", "-d", "overlay", "plain")
    for host in CLOUD:
        serve(translated, host, "plain")
    all_reach_each_other(translated, CLOUD)


def test_top_says_what_a_home_needs(translated: Cluster) -> None:
    both = "Node host3 loses packets from or to host1 and host2"
    said = eventually(both, lambda: (text := problems(translated)).startswith(both) and text, 90)
    assert "host3 (192.0.2.13)" in said
    assert "encrypt its networks" in said
    assert "\n" not in said


def test_over_wireguard_one_reachable_end_is_enough(translated: Cluster, tmp_path: Path) -> None:
    translated.docker("service", "rm", "on-host1", "on-host2")
    reader = at_a_host(translated.playground, tmp_path)
    try:
        reader.run(block("docs/how-to/nat.md", "echo y | docker network rm").text)
    finally:
        reader.close()
    for host in translated.hosts:
        serve(translated, host, "everywhere")
    all_reach_each_other(translated, (*CLOUD, HOME))
    assert translated.eventual_logs("on-host3", HOME)
    assert ran(translated, "exec", "on-host3", "hostname", host="host1") == (0, b"host3\n", "")


@pytest.mark.long
def test_a_home_is_followed_to_another_address_and_stays_found(translated: Cluster) -> None:
    translated.playground.put_behind_nat(HOME, "192.0.2.213")
    eventually("the idle home is found", lambda: answers(translated, "host2", HOME), 60)
    translated.playground.restart_daemon("host2")
    all_reach_each_other(translated, (*CLOUD, HOME))


@pytest.mark.long
def test_a_home_opens_the_tunnels_of_new_keys(translated: Cluster) -> None:
    def oldest() -> int:
        return int(translated.curl("host1", "GET", "/networks/everywhere")[1]["Encryption"]["OldestEpoch"])

    before = oldest()
    assert translated.curl("host1", "POST", "/shoal/networks/rotate-keys")[0] == 200
    eventually("the old keys are gone", lambda: oldest() > before, 90)
    all_reach_each_other(translated, (*CLOUD, HOME))


@pytest.mark.long
def test_nothing_is_told_of_plain_paths_that_nobody_needs(translated: Cluster) -> None:
    done = translated.playground.run("host1", ["shoal", "doctor", "--cluster", "--format", "json"], 90)
    assert not [each for each in json.loads(done.stdout)["Problems"] if "/udp" in each["what"]]
    eventually("top has no such problem", lambda: not problems(translated), 90)


@pytest.mark.long
def test_either_end_may_reboot_and_a_cloud_may_give_another_address(translated: Cluster) -> None:
    translated.playground.put_behind_nat("host2", "192.0.2.212")
    eventually("it is followed", lambda: translated.nodes()["host2"]["Status"]["Addr"] == "192.0.2.212", 60)
    all_reach_each_other(translated, (*CLOUD, HOME))
    for host in ("host2", HOME):
        translated.playground.kill(host)
        translated.playground.start(host)
        all_reach_each_other(translated, (*CLOUD, HOME))
    assert translated.nodes()["host2"]["Status"]["Addr"] == "192.0.2.212"


@pytest.mark.long
def test_join_and_top_tell_of_two_homes(translated: Cluster) -> None:
    assert join_anew(translated, HOME) == ""
    translated.playground.put_behind_nat("host2", home=True)
    for said in (join_anew(translated, "host2"), eventually("top tells", lambda: problems(translated), 90)):
        assert "has no WireGuard tunnel to" in said
        assert "host1" not in said
        assert "4787/udp and 4788/udp" in said
