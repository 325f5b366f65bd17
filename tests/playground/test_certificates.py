"""A manager behind systemd-resolved gets certificates from Pebble, which really checks each name."""

import json
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from shoal.tools.playground.layout import CLIENT_ADDRESS
from tests.manual.blocks import block
from tests.manual.reader import at_a_host
from tests.support import ssh
from tests.support.certificates import certificate
from tests.support.cluster import Cluster, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.internet import (
    EAB_KEY,
    PRODUCTION,
    PROGRAMS,
    STAGING,
    TSIG_SECRET,
    Internet,
    directory,
    program,
)
from tests.support.laptop import Laptop
from tests.support.shoal_command import shoal

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(not all(map(program, PROGRAMS)), reason=f"setup/tests unpacks {', '.join(PROGRAMS)}"),
    pytest.mark.skipif(ssh.server() is None, reason="there is no sshd to log in by: setup/tests unpacks one"),
]

THREE_COMMANDS = block("docs/how-to/first-url.md", "shoal node add").text.splitlines()
COMMAND = """\
#!{python}
import sys, dns.query, dns.tsig, dns.update
action, name, value = sys.argv[1:]
update = dns.update.UpdateMessage("shoal.test", keyring=dns.tsig.Key("shoal", "{secret}"))
update.add(name, 1, "TXT", value) if action == "present" else update.delete(name, "TXT", value)
dns.query.tcp(update, "{address}", 10)
print(action, name, file=open(sys.argv[0] + ".log", "a"))
"""


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    """The user has made a cluster of one machine. That ran Shoal already: tests/machines installs it."""
    folder = tmp_path_factory.mktemp("laptop")
    with daemon_with_haproxy() as daemon, playground(hosts=1, managers=0, daemon=daemon) as cluster:
        shell = ssh.SecureShell(cluster.playground, folder)
        try:
            user = Laptop(cluster, folder, shell)
            user.type(THREE_COMMANDS[0].replace("root@192.0.2.11", user.logins[0]))
            yield user
        finally:
            shell.stop()


@pytest.fixture(scope="module")
def host(laptop: Laptop) -> Cluster:
    """One manager that takes HTTP requests."""
    shoal(laptop.cluster, "ingress", "enable")
    return laptop.cluster


@pytest.fixture(scope="module")
def internet(host: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Internet:
    """The manager is confined while /etc/resolv.conf is the usual link."""
    found = Internet(host, tmp_path_factory.mktemp("internet"))
    restart(host)
    return found


@pytest.fixture
def cluster(host: Cluster, internet: Internet) -> Iterator[Cluster]:
    """The cluster asks the first Pebble, and is emptied after each test."""
    (key := internet.folder / "tsig").write_text(f"hmac-sha256:shoal:{TSIG_SECRET}\r\n")
    settings = {"directory": directory(STAGING), "ca-file": internet.ca, "profile": "", "eab-id": ""}
    settings |= {"dns-server": "ns.shoal.test", "dns-key-file": key, "dns-wait": "0s"}
    configure(host, settings | {"dns-domain": "alias.shoal.test", "dns-command": ""})
    host.mark()
    try:
        yield host
    finally:
        host.clear()


def configure(cluster: Cluster, settings: dict[str, Any]) -> None:
    shoal(cluster, "ingress", "update", "-d", *(f"--acme-{name}={text}" for name, text in settings.items()))


def restart(cluster: Cluster) -> None:
    cluster.playground.restart_daemon("host1")
    cluster.wait_ready(managers=1)


def route(cluster: Cluster, name: str, hosts: str, tls: str = "acme") -> None:
    labels = (f"--label=shoal.http.{each}" for each in (f"host={hosts}", "port=80", f"tls={tls}"))
    cluster.create(name, *labels, "--replicas=0")


def listed(cluster: Cluster) -> dict[str, Any]:
    return {each["Name"]: each for each in cluster.curl("host1", "GET", "/shoal/certificates")[1]}


def until(cluster: Cluster, name: str, field: str, text: str) -> Any:
    """Wait until a field of a name's entry has a text in it."""
    try:
        eventually(f"{name} has {text}", lambda: text in (listed(cluster)[name][field] or ""), 60, 0.3)
    except AssertionError as error:
        raise AssertionError(listed(cluster)) from error
    return listed(cluster)[name]


def trusted(cluster: Cluster, internet: Internet, port: int, name: str) -> None:
    """Wait until the node has a certificate for the name from this Pebble."""
    there = ("--resolve", f"{name}:443:{cluster.address('host1')}", f"https://{name}/")
    ask = ("curl", "-s", "-m", "5", "--cacert", str(internet.root(port)), *there)
    eventually(f"{name} is trusted", lambda: cluster.from_client(*ask).returncode == 0, 60, 0.2)


def test_three_commands_lead_from_a_dockerfile_to_https(
    cluster: Cluster, internet: Internet, laptop: Laptop, archive: Path
) -> None:
    cluster.load(archive)
    shoal(cluster, "ingress", "disable")
    (folder := laptop.folder / "shop").mkdir()
    (folder / ".env").write_text("GREETING=hello\n")
    (folder / "Dockerfile").write_text(
        "FROM busybox\nCOPY . /app\nVOLUME /data\nEXPOSE 8000\nSTOPSIGNAL SIGKILL\n"
        "CMD echo $GREETING $SHOAL_HTTP_HOST $(ls -A /app) >>/data/index.html; "
        "exec httpd -f -p 8000 -h /data\n"
    )
    _, enable, deploy = THREE_COMMANDS
    laptop.type(
        enable.replace("apps.example.org", "web.shoal.test").replace("letsencrypt", directory(STAGING))
    )
    in_folder = f"echo nameserver {CLIENT_ADDRESS} >/etc/resolv.conf; cd {folder};"
    assert "https://web-shop.web.shoal.test/" in laptop.type(f"{in_folder} {deploy} --yes")

    def answers(text: str) -> None:
        ask = ("curl", "-sm5", "--cacert", str(internet.root(STAGING)), "https://web-shop.web.shoal.test/")
        eventually(f"the site says {text}", lambda: cluster.from_client(*ask).stdout == text, 60, 0.3)

    answers(line := "hello web-shop.web.shoal.test Dockerfile\n")
    laptop.type(f"{in_folder} {block('docs/how-to/first-url.md', 'shoal init').text}")
    assert "Stack shop is up to date." in laptop.type(f"{in_folder} {deploy} --yes")
    cluster.update("shop_web", "--force")
    answers(line * 2)


def test_with_dns_01_the_names_below_the_base_domain_share_a_certificate(
    cluster: Cluster, internet: Internet
) -> None:
    shoal(cluster, "ingress", "update", "-d", "--domain=all.shoal.test", "--acme-dns-domain=all.shoal.test")
    for name in ("one", "two"):
        cluster.create(name, "--label=shoal.http.port=80", "--replicas=0")
    for name in ("one", "two"):
        trusted(cluster, internet, STAGING, f"{name}.all.shoal.test")
    assert {name: each["Services"] for name, each in listed(cluster).items()} == {
        "*.all.shoal.test": ["one", "two"]
    }


def test_names_are_checked_by_http_and_dns_and_one_that_fails_says_why(
    cluster: Cluster, internet: Internet
) -> None:
    good = ("a.web.shoal.test", "*.wild.shoal.test", "alias.shoal.test")
    route(cluster, "shop", ",".join(("absent.shoal.test", *good)))
    for name in good:
        until(cluster, name, "State", "valid")
        trusted(cluster, internet, STAGING, name.replace("*", "any"))
    failed = until(cluster, "absent.shoal.test", "LastFailure", "the authority gives no certificate")
    restart(cluster)
    assert listed(cluster)["absent.shoal.test"] == failed, "the pause is kept"
    reader = at_a_host(cluster.playground, internet.folder)
    try:
        shown = reader.run(block("docs/how-to/certificates.md", "shoal certificate ls").text)
    finally:
        reader.close()
    assert "Pebble Intermediate CA" in shown
    assert "next attempt" in shown
    eventually("it is tried again", lambda: listed(cluster)["absent.shoal.test"]["Failures"] == 2)
    assert TSIG_SECRET not in shoal(cluster, "ingress", "status", "--format=json")


def test_the_web_port_gets_a_certificate_below_the_base_domain(cluster: Cluster, internet: Internet) -> None:
    shoal(cluster, "ingress", "update", "-d", "--domain=web.shoal.test")
    origin = "https://shoal.web.shoal.test:2376"
    ask = ("curl", "-s", "-m", "5", "--cacert", str(internet.root(STAGING)))
    ask += ("--resolve", f"shoal.web.shoal.test:2376:{cluster.address('host1')}")
    try:
        done = cluster.playground.run("host1", ["shoal", "web"], 120)
        assert done.stdout.startswith(f"{origin}/ui/#/login/"), done.stderr
        assert "asks for a token" in cluster.from_client(*ask, f"{origin}/services").stdout
    finally:
        shoal(cluster, "web", "off")
        shoal(cluster, "ingress", "update", "-d", "--domain=")


def test_from_staging_to_an_authority_that_demands_a_binding(cluster: Cluster, internet: Internet) -> None:
    name = "b.web.shoal.test"
    route(cluster, "shop", name)
    trusted(cluster, internet, STAGING, name)
    configure(cluster, {"directory": directory(PRODUCTION)})
    assert "demands external account binding" in until(cluster, name, "State", "failing")["LastFailure"]
    profiles = "profiles" in internet.get(PRODUCTION, "/dir")  # Debian 12's Pebble has none
    (key := internet.folder / "eab").write_text(f"{EAB_KEY}\n")
    configure(cluster, {"eab-id": "shoal", "eab-key-file": key, "profile": "shortlived" if profiles else ""})
    trusted(cluster, internet, PRODUCTION, name)
    end = datetime.fromisoformat(listed(cluster)[name]["NotAfter"])
    assert (end < datetime.now(UTC) + timedelta(days=7)) == profiles


def test_the_authority_has_a_certificate_renewed_early(cluster: Cluster, internet: Internet) -> None:
    if "renewalInfo" not in internet.get(STAGING, "/dir"):
        pytest.skip("this Pebble has no ARI")
    name = "c.web.shoal.test"
    route(cluster, "shop", name)
    trusted(cluster, internet, STAGING, name)
    there = f"{cluster.address('host1')}:443 -servername {name}"
    pem = cluster.from_client(
        "sh", "-c", f"openssl s_client -connect {there} </dev/null | openssl x509"
    ).stdout
    window = {"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}
    told = json.dumps({"Certificate": pem, "ARIResponse": json.dumps(window)})
    internet.get(STAGING + 1, "/set-renewal-info/", "--data", told)
    before = cluster.inspect("secret", f"acme.{name}")["ID"]
    restart(cluster)  # a new leader asks at once
    eventually("it is renewed", lambda: cluster.inspect("secret", f"acme.{name}")["ID"] != before, 60, 0.5)
    assert "is a replacement of" in (internet.folder / "pebble.log").read_text()


def test_a_wrong_key_and_then_the_operators_command(cluster: Cluster, internet: Internet) -> None:
    (key := internet.folder / "wrong").write_text("shoal:d3Jvbmc=")
    configure(cluster, {"dns-key-file": key})
    route(cluster, "shop", "*.run.shoal.test")
    until(cluster, "*.run.shoal.test", "LastFailure", "refuses the TSIG key")
    command = internet.folder / "dns"
    command.write_text(COMMAND.format(python=sys.executable, secret=TSIG_SECRET, address=CLIENT_ADDRESS))
    command.chmod(0o700)
    configure(
        cluster, {"dns-server": "", "dns-command": f"{command} $SHOAL_ACTION $SHOAL_RECORD $SHOAL_VALUE"}
    )
    until(cluster, "*.run.shoal.test", "State", "valid")
    record = "_acme-challenge.run.shoal.test."
    assert command.with_suffix(".log").read_text() == f"present {record}\ncleanup {record}\n"


def test_a_certificate_of_your_own_near_its_end_is_a_problem(cluster: Cluster) -> None:
    old = certificate("own.shoal.test", time.time_ns() - 80 * 86400 * 10**9, timedelta(days=90))
    cluster.docker("secret", "create", "own", "-", stdin=old)
    route(cluster, "shop", "own.shoal.test", "own")
    assert listed(cluster)["own.shoal.test"]["State"] == "expiring"
    words = "certificate for own.shoal.test in secret own expires in"
    assert words in shoal(cluster, "service", "explain", "shop")
    assert words in str(cluster.curl("host1", "GET", "/shoal/overview")[1]["Problems"])
