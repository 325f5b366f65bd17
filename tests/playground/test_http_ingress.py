"""HTTP requests led to services by host name and path, through any node."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from shoal.tools.playground.layout import CLIENT, CLIENT_ADDRESS, CLUSTER_GATEWAY
from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support.acme_server import CADDY, DIRECTORY, AcmeServer
from tests.support.cluster import Cluster, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.htpasswd import HASHES
from tests.support.images import DEFAULT_CONFIG, build_image
from tests.support.registries import OPEN, push_web, start

pytestmark = pytest.mark.playground

WHO = "#!/bin/sh\necho; echo $HTTP_X_FORWARDED_FOR $HTTP_X_FORWARDED_PROTO $HTTP_X_FORWARDED_HOST\n"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> AcmeServer:
    """Runs only where a test starts it."""
    return AcmeServer(tmp_path_factory.mktemp("acme"))


@pytest.fixture(scope="module")
def doors(
    archive: Path, authority: AcmeServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """Three managers that take HTTP requests, and two versions of a web server in a registry."""
    settings = (
        *("--http-port=80", "--https-port=443"),
        *(f"--acme-directory={DIRECTORY}", f"--acme-ca={authority.root}", "--acme-email=ops@example.org"),
    )
    try:
        with (
            daemon_with_haproxy() as daemon,
            playground(
                managers=3, daemon=daemon, daemon_args=settings, insecure_registries=(OPEN,)
            ) as cluster,
        ):
            cluster.load(archive)
            start(cluster.playground)
            for version in ("1", "2"):
                push_web(cluster.playground, tmp_path_factory.mktemp("web"), version)
            yield cluster
    except Unavailable as error:
        pytest.skip(str(error))


@pytest.fixture
def cluster(doors: Cluster) -> Iterator[Cluster]:
    """The module's cluster, emptied after each test."""
    doors.mark()
    try:
        yield doors
    finally:
        doors.clear()


def ask(cluster: Cluster, host: str, name: str, path: str = "/", *options: str) -> tuple[int, str]:
    """What a node answers the client: the status, and the text."""
    url = f"http://{cluster.address(host)}{path}"
    words = ("curl", "-sS", "-m", "5", "-H", f"Host: {name}", "-w", "\n%{http_code}", *options, url)
    done = cluster.from_client(*words)
    assert done.returncode == 0, done.stderr
    text, _, status = done.stdout.rpartition("\n")
    return int(status), text.strip()


@pytest.mark.long
def test_the_ingress_serves_where_the_hosts_cloud_network_has_its_subnet(cluster: Cluster) -> None:
    (task,) = cluster.run(
        "shop",
        *("--label", "shoal.http.host=shop.example.org", "--label", "shoal.http.port=8080"),
        *("--", "sh", "-c", "mkdir /www; echo shop > /www/index.html; exec httpd -f -p 8080 -h /www"),
    )
    address = task["NetworksAttachments"][0]["Addresses"][0].partition("/")[0]

    def route(*words: str) -> str:
        return cluster.playground.run("host2", ["ip", "route", *words]).stdout

    eventually("the host reaches the task", lambda: " dev sho" in route("get", address))
    route("add", "10.0.0.0/16", "via", CLUSTER_GATEWAY)
    try:
        eventually("the host reaches its cloud", lambda: " dev eth0 " in route("get", address))
        eventually("the proxy serves", lambda: ask(cluster, "host2", "shop.example.org") == (200, "shop"))
        overlap = "Network ingress (10.0.0.0/24) overlaps the route to 10.0.0.0/16 of node host2"
        eventually("it is a problem", lambda: overlap in str(cluster.curl("host1", "GET", "/shoal/overview")))
    finally:
        route("del", "10.0.0.0/16")
    eventually("the host reaches the task again", lambda: " dev sho" in route("get", address))


def test_each_name_and_path_has_its_service_on_every_node(cluster: Cluster) -> None:
    script = f"mkdir -p /www/cgi-bin; printf '%s' '{WHO}' > /www/cgi-bin/who; chmod 755 /www/cgi-bin/who"
    serve = "echo $WHO > /www/index.html; cp -r /www /www/api; exec httpd -f -p 8080 -h /www"
    for name, labels in (("shop", ()), ("api", ("--label", "shoal.http.path=/api"))):
        cluster.run(
            name,
            *("--label", "shoal.http.host=shop.example.org, *.shops.example"),
            *("--label", "shoal.http.port=8080"),
            *labels,
            *("--env", f"WHO={name}", "--constraint", "node.hostname==host1"),
            *("--", "sh", "-c", f"{script}; {serve}"),
        )  # fmt: skip
    for host in cluster.hosts:
        eventually(
            f"{host} knows the shop",
            lambda host=host: ask(cluster, host, "shop.example.org") == (200, "shop"),
        )
        eventually(
            f"{host} knows the path",
            lambda host=host: ask(cluster, host, "SHOP.example.org:80", "/api/") == (200, "api"),
        )
    assert ask(cluster, "host3", "north.shops.example") == (200, "shop")
    assert ask(cluster, "host3", "shop.example.org", "/apis")[0] == 404  # the shop's own answer
    status, text = ask(cluster, "host2", "other.example.org")
    assert (status, text) == (404, "No service has this host name and path.")
    liar = ("-H", "X-Forwarded-For: 10.9.9.9")
    seen = ask(cluster, "host2", "shop.example.org", "/cgi-bin/who", *liar)
    assert seen == (200, f"{CLIENT_ADDRESS} http shop.example.org")
    taken = ("--label", "shoal.http.host=shop.example.org", "--label", "shoal.http.port=80")
    refused = cluster.refused("service", "create", "--detach", *taken, "busybox")
    assert "HTTP requests for shop.example.org/ are led to service 'shop' already" in refused
    cluster.docker("service", "scale", "--detach", "shop=0")
    gone = (503, "No task of this service can answer now.")
    eventually("nobody answers", lambda: ask(cluster, "host2", "shop.example.org") == gone)


def test_the_options_of_routes_reach_every_node(cluster: Cluster, tmp_path: Path) -> None:
    users = tmp_path / "users"
    users.write_text(f"ann:{HASHES['bcrypt']}\n")
    cluster.docker("secret", "create", "staff", str(users))
    options = (
        "host=a_b.test port=80 sticky=true admin.path=/admin admin.port=81 admin.strip-prefix=true "
        f"admin.password=staff admin.allow={CLIENT_ADDRESS} far.path=/far far.allow=10.0.0.0/8"
    )
    serve = "mkdir /a /b; hostname > /a/index.html; echo admin > /b/index.html; httpd -p 81 -h /b"
    cluster.run(
        "shop",
        *(f"--label=shoal.http.{each}" for each in options.split()),
        *("--stop-signal", "KILL", "--", "sh", "-c", f"{serve}; exec httpd -f -p 80 -h /a"),
        replicas=2,
    )

    def tasks(host: str, *options: str) -> set[tuple[int, str]]:
        return {ask(cluster, host, "a_b.test", "/", *options) for _ in range(2)}

    for host in cluster.hosts:
        eventually(f"{host} has both tasks", lambda host=host: [at for at, _ in tasks(host)] == [200, 200])
        assert ask(cluster, host, "a_b.test", "/admin")[0] == 401
        assert ask(cluster, host, "a_b.test", "/admin", "-u", "ann:sesame") == (200, "admin")
        assert ask(cluster, host, "a_b.test", "/far")[0] == 403
    cookie = ask(cluster, "host1", "a_b.test", "/", "-I")[1].partition("set-cookie: ")[2].partition(";")[0]
    assert len({each for host in cluster.hosts for each in tasks(host, "-b", cookie)}) == 1


def test_the_first_request_waits_for_the_first_task(cluster: Cluster) -> None:
    labels = {"http.host": "rare.example.org", "http.port": "80", "scale.max": "2", "scale.min": "0"}
    labels |= {"scale.connections": "50"}
    cluster.create(
        "rare",
        *(word for name, text in labels.items() for word in ("--label", f"shoal.{name}={text}")),
        *("--replicas", "0", "--", "sh", "-c", "echo awake > /index.html; exec httpd -f -p 80 -h /"),
    )
    patient = ("-m", "60")
    eventually("it is known", lambda: ask(cluster, "host2", "rare.example.org", "/", *patient)[0] != 404)
    assert ask(cluster, "host2", "rare.example.org") == (200, "awake")


@pytest.mark.long
def test_a_service_grows_with_its_requests(cluster: Cluster) -> None:
    labels = {"http.host": "web", "http.port": "80", "scale.max": "3", "scale.requests": "10"}
    said = (word for name, text in labels.items() for word in ("--label", f"shoal.{name}={text}"))
    cluster.run("shop", *said, image=f"{OPEN}/test/web:1")
    eventually("the node knows the shop", lambda: ask(cluster, "host2", "web")[0] == 200)
    with loaded(cluster, "host2", "host3") as results:
        cluster.running("shop", 3, seconds=90)
    assert not results["failures"], results


def test_a_version_that_answers_with_errors_is_rolled_back(cluster: Cluster) -> None:
    """Each of the two versions fails in turn. The limit is above a canary's share of all requests, and below
    the old version's. Requests go one after the other, so a busy machine only makes them fewer."""
    page = "#!/bin/sh\nprintf 'HTTP/1.0 %s said\\r\\n\\r\\nits answer' $STATUS\n"
    serve = "mkdir -p /www/cgi-bin; printf '%s' \"$PAGE\" > /www/cgi-bin/x; chmod 755 /www/cgi-bin/x"
    labels = {"http.host": "web", "http.port": "80", "release.canary": "1", "release.after": "1s"}
    labels |= {"release.errors": "50%"}
    cluster.run(
        "shop",
        *(word for name, text in labels.items() for word in ("--label", f"shoal.{name}={text}")),
        *("--update-failure-action", "rollback", "--update-parallelism", "0", "--update-monitor", "1s"),
        *(
            "--rollback-monitor",
            "1s",
            "--stop-signal",
            "KILL",
            "--env",
            "STATUS=500",
            "--env",
            f"PAGE={page}",
        ),
        *("--", "sh", "-c", f"{serve}; exec httpd -f -p 80 -h /www"),
        replicas=4,
    )
    path = "/cgi-bin/x"
    eventually("it answers", lambda: ask(cluster, "host2", "web", path) == (500, "its answer"))

    def update(status: int) -> str:
        """Release a version under traffic, and return the state in which the update ends."""
        before = cluster.inspect("service", "shop").get("UpdateStatus", {}).get("StartedAt")
        cluster.update("shop", "--env-add", f"STATUS={status}")
        urls = [f"http://{cluster.address(host)}{path}?[1-10]" for host in ("host2", "host3")]

        def ended() -> str:
            cluster.from_client("curl", "-s", "-m", "20", "-H", "Host: web", *urls)
            found = cluster.inspect("service", "shop").get("UpdateStatus", {})
            return (
                found["State"]
                if found.get("StartedAt") != before and "completed" in found.get("State", "")
                else ""
            )

        return eventually("the update ends", ended, seconds=120)

    assert update(200) == "completed"
    assert update(503) == "rollback_completed"
    assert ask(cluster, "host2", "web", path)[0] == 200


@pytest.mark.long
def test_the_manual(cluster: Cluster, tmp_path: Path) -> None:
    page = {"srv/index.html": "hello\n"}
    command = replace(DEFAULT_CONFIG, cmd=("httpd", "-f", "-p", "80", "-h", "/srv"))
    cluster.load(build_image(tmp_path, "nginx:latest", page, command))
    reader = at_a_host(cluster.playground, tmp_path)
    try:
        assert "hello" in reader.run(block("docs/how-to/ingress.md", "shoal service create").text)
        reader.run(block("docs/how-to/ingress.md", "shoal service update --http api.path").text)
        eventually(
            "the prefix is taken off",
            lambda: ask(cluster, "host2", "shop.example.org", "/api/index.html") == (200, "hello"),
        )
        assert ask(cluster, "host2", "www.shop.example.org")[0] == 308
        reader.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=shop "
            "-addext subjectAltName=DNS:shop.example.org,DNS:www.shop.example.org "
            "-keyout shop.key -out shop.pem"
        )
        reader.run(block("docs/how-to/certificates.md", "cat shop.pem").text)
        reader.run(block("docs/how-to/ingress.md", "shoal service update --scale").text)
    finally:
        reader.close()
    root = tmp_path / "home" / "shop.pem"
    eventually(
        "it has the certificate",
        lambda: fetch_by_tls(cluster, root, "shop.example.org", "host3").stdout == "hello\n",
    )


@pytest.mark.long
def test_a_restart_of_shoald_fails_no_request(cluster: Cluster) -> None:
    labels = ("--label", "shoal.http.host=web", "--label", "shoal.http.port=80")
    cluster.run("shop", *labels, "--constraint", "node.hostname==host1", image=f"{OPEN}/test/web:1")
    eventually("the node knows the shop", lambda: ask(cluster, "host2", "web")[0] == 200)
    with loaded(cluster, "host2") as results:
        cluster.playground.restart_daemon("host2")
        cluster.wait_ready(managers=3)
        cluster.update("shop", "--label-add", "shoal.http.host=web,other")
        eventually("it follows again", lambda: ask(cluster, "host2", "other")[0] == 200)
    assert not results["failures"], results
    # The proxy may end by itself, too.
    cluster.playground.run("host2", ["sh", "-c", "kill -9 $(pidof haproxy ld-linux-x86-64.so.2)"])
    eventually("another takes its place", lambda: ask(cluster, "host2", "other")[0] == 200)


@pytest.mark.long
def test_an_update_fails_no_request_while_the_leader_dies(cluster: Cluster) -> None:
    (leader,) = (name for name, node in cluster.nodes().items() if node["ManagerStatus"].get("Leader"))
    others = [host for host in cluster.hosts if host != leader]
    cluster.run(
        "shop",
        *("--label", "shoal.http.host=web", "--label", "shoal.http.port=80"),
        *("--constraint", f"node.hostname!={leader}", "--update-delay", "1s"),
        replicas=4,
        image=f"{OPEN}/test/web:1",
    )
    for host in others:
        eventually(f"{host} knows the shop", lambda host=host: ask(cluster, host, "web")[0] == 200)
    with loaded(cluster, *others) as results:
        command = ("service", "update", "--detach", "--image", f"{OPEN}/test/web:2", "shop")
        cluster.docker(*command, host=others[0])
        eventually("the update has begun", lambda: ask(cluster, others[0], "web")[1].endswith(" 2"))
        cluster.playground.kill(leader)
        try:

            def updated() -> bool:
                found = cluster.client(others[0]).api.inspect_service("shop")
                return bool(found.get("UpdateStatus", {}).get("State") == "completed")

            eventually("the update is complete", updated, seconds=90)
        finally:
            cluster.playground.start(leader)
            cluster.wait_ready(managers=3)
    assert results["answers"] > 50
    assert not results["failures"], results


@contextmanager
def loaded(cluster: Cluster, *hosts: str) -> Iterator[dict[str, Any]]:
    """Steady requests for the host name `web` through these nodes; in the end, what became of them all."""
    urls = [f"http://{cluster.address(host)}/" for host in hosts]
    command = [sys.executable, "-m", "shoal.tools.demo.load", "--rate", "30", *urls]
    load = cluster.playground.popen(CLIENT, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert load.stdout is not None
    assert load.stdout.readline() == "started\n"
    results: dict[str, Any] = {"answers": 0, "failures": []}
    try:
        yield results
    finally:
        output, _ = load.communicate("")
    for found in json.loads(output).values():
        results["answers"] += found["answers"]
        results["failures"] += found["failures"]


def fetch_by_tls(cluster: Cluster, root: Path, name: str, host: str) -> "subprocess.CompletedProcess[str]":
    """What a node answers a client who trusts this root alone."""
    there = ("--resolve", f"{name}:443:{cluster.address(host)}")
    return cluster.from_client("curl", "-sS", "-m", "5", "--cacert", str(root), *there, f"https://{name}/")


@pytest.mark.timeout(400)
@pytest.mark.skipif(not CADDY.exists(), reason="there is no caddy: setup/tests fetches it")
def test_the_cluster_gets_certificates_and_goes_on_after_the_leader_died(
    cluster: Cluster, authority: AcmeServer
) -> None:
    (leader,) = (name for name, node in cluster.nodes().items() if node["ManagerStatus"].get("Leader"))
    first, second = (host for host in cluster.hosts if host != leader)
    for number, name in enumerate(("one.example.org", "two.example.org")):
        authority.know(cluster.playground, name, cluster.address((first, second)[number]))
    labels = ("--label", "shoal.http.port=80", "--label", "shoal.http.tls=acme")
    constraint = ("--constraint", f"node.hostname!={leader}")
    cluster.run(
        "one", "--label", "shoal.http.host=one.example.org", *labels, *constraint, image=f"{OPEN}/test/web:1"
    )
    eventually(
        "a request in clear is sent on", lambda: ask(cluster, first, "one.example.org", "/a?b=c")[0] == 308
    )
    authority.start(cluster.playground)  # the first attempts have reached nobody

    def served(name: str, host: str) -> bool:
        return fetch_by_tls(cluster, authority.root, name, host).returncode == 0

    for host in cluster.hosts:
        eventually(f"{host} has the certificate", lambda host=host: served("one.example.org", host), 90)
    (secret,) = cluster.client(first).api.secrets()
    assert secret["Spec"]["Name"] == "acme.one.example.org"
    cluster.create(
        "two",
        *("--label", "shoal.http.host=two.example.org", *labels, *constraint),
        image=f"{OPEN}/test/web:1",
    )
    cluster.playground.kill(leader)  # it has begun to ask for the other one
    try:
        for host in (first, second):
            eventually(f"{host} has the other", lambda host=host: served("two.example.org", host), 90)
            assert served("one.example.org", host)
    finally:
        cluster.playground.start(leader)
        cluster.wait_ready(managers=3)
    eventually("the host has both again", lambda: served("two.example.org", leader))
