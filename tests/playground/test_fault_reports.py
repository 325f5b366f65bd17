"""From a fault to its cause in words, on the web page and in `shoal top`, without a further command."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver import Chrome
from selenium.webdriver.common.by import By

from cluster.values.stack_label import STACK
from tests.support.browser import at_loopback, browser, browser_program
from tests.support.cfssl import CertificateAuthority, pem
from tests.support.cluster import Cluster, eventually, playground
from tests.support.expiring import expire

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.skipif(
        not browser_program(), reason="needs Chromium and its driver: install chromium-driver"
    ),
]

MANAGER, FULL, EXPIRED, CUT_OFF = "host1", "host2", "host3", "host4"
CAUSES = {
    "no memory left": (
        "Service hungry: ",
        "it failed (exit code 137): out of memory, with a limit of 16 MiB. Raise the memory limit",
    ),
    "image missing": (
        "Service missing: 0 of 1 running. ",
        "node host1 could not run it: No such image: registry:5000/none/such:1",
        "Check that the image exists",
    ),
    "port taken": (
        f"Service taken: 1 of 1 running. Port 8081/tcp is not open on node {FULL}: python",
        "Stop the program that uses the port on that node",
    ),
    "network partition": (
        f"Node {CUT_OFF} (192.0.2.14) is down: it cannot be reached from {MANAGER} and {FULL}: "
        "the machine is off, or cut off from the network.",
    ),
    "full disk": (
        f"Node {FULL}: 100% of its disk is in use, 0 MiB are free. Run `docker system prune` on the node",
        "Service unwritten: 0 of 1 running. ",
        f"node {FULL} could not run it: ",
        "No space left on device. Free some space",
    ),
    "expired certificate": (
        f"Node {EXPIRED} (192.0.2.13) is down: the node's certificate expired at 2",
        "run `docker swarm join-token worker` on a manager",
    ),
    "crash loop": (
        "Service crash: ",
        'tasks in a row exited soon after starting: it failed (exit code 3); it wrote "no database".',
    ),
}
SERVER = "import socket, time; s = socket.create_server(('', 8081)); time.sleep(1000)"


@pytest.fixture(scope="module")
def faulty(archive: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A manager and three workers, with every fault at once."""
    with playground(hosts=4, managers=0, daemon_args=("--web-page",)) as cluster:
        place = cluster.playground
        place.stop_daemon(FULL)
        data = place.host(FULL).home / "data"
        place.run(FULL, ["mount", "-t", "tmpfs", "-o", "size=100m,mode=711", "tmpfs", str(data)])
        place.restart_daemon(FULL)
        for host in (MANAGER, FULL):
            cluster.docker("load", "--input", str(archive), host=host)
        root = found(cluster, tmp_path_factory.mktemp("ca"))

        place.run(FULL, ["sh", "-c", f'setsid python3 -c "{SERVER}" </dev/null >/dev/null 2>&1 &'])
        there = ("--constraint", f"node.hostname=={MANAGER}")
        cluster.create(
            "crash", f"--label={STACK}=elsewhere", *there, "--", "sh", "-c", "echo no database; exit 3"
        )
        cluster.create("hungry", *there, "--limit-memory", "16m", "--", "tail", "/dev/zero")
        cluster.create("missing", *there, image="registry:5000/none/such:1")
        cluster.create("taken", *there, "--publish", "8081:80")
        cluster.run("writer", f"--label={STACK}=diary", "--constraint", f"node.hostname=={FULL}")
        place.stop_daemon(EXPIRED)
        expire(cluster, EXPIRED, root)
        place.restart_daemon(EXPIRED)
        place.partition(CUT_OFF, [host for host in cluster.hosts if host != CUT_OFF])
        assert place.run(FULL, ["dd", "if=/dev/zero", f"of={data / 'fill'}", "bs=64k"]).returncode
        cluster.create("unwritten", "--constraint", f"node.hostname=={FULL}")
        yield cluster


def found(cluster: Cluster, directory: Path) -> CertificateAuthority:
    """Make the hosts a cluster, whose root CA is this one."""
    root, certificate, key = CertificateAuthority(), directory / "root.pem", directory / "root.key"
    certificate.write_text(pem(root.certificate))
    key.write_text(pem(root.key))
    cluster.docker("swarm", "init", "--advertise-addr", cluster.address(MANAGER))
    cluster.docker("swarm", "ca", "--rotate", "--quiet", "--ca-cert", str(certificate), "--ca-key", str(key))
    token = cluster.docker("swarm", "join-token", "-q", "worker")
    for host in (FULL, EXPIRED, CUT_OFF):
        cluster.docker("swarm", "join", "--token", token, f"{cluster.address(MANAGER)}:2377", host=host)
    cluster.wait_ready(1)
    return root


@pytest.fixture(scope="module")
def page(faulty: Cluster) -> Iterator[Callable[[], str]]:
    """What the page's list of problems says at present."""
    with at_loopback(faulty.playground.host(MANAGER).socket) as port, browser() as driver:
        driver.get(f"http://127.0.0.1:{port}/ui/")
        yield lambda: problems(driver)


def problems(driver: Chrome) -> str:
    try:
        return driver.find_element(By.CSS_SELECTOR, ".problems").text
    except StaleElementReferenceException:  # it was drawn anew just now
        return ""


@pytest.fixture(scope="module")
def top(faulty: Cluster) -> Callable[[], str]:
    """What `shoal top` prints."""
    return lambda: faulty.playground.run(MANAGER, ["shoal", "top", "--once"]).stdout


@pytest.mark.parametrize("place", ["page", "top"])
def test_every_fault_is_told_with_its_cause(request: pytest.FixtureRequest, place: str) -> None:
    shown: Callable[[], str] = request.getfixturevalue(place)
    text = ""

    def untold() -> dict[str, str]:
        mark = "" if place == "page" else "`"  # the page shows commands as code
        return {
            fault: words
            for fault, causes in CAUSES.items()
            for words in causes
            if words.replace("`", mark) not in text
        }

    def told() -> bool:
        nonlocal text
        text = shown()
        return not untold()

    with suppress(AssertionError):  # the next line says what is missing
        eventually("all is told", told)
    assert not untold(), text


def test_a_stacks_page_has_the_problems_of_its_nodes(faulty: Cluster) -> None:
    with at_loopback(faulty.playground.host(MANAGER).socket) as port, browser() as driver:
        driver.get(f"http://127.0.0.1:{port}/ui/#/stack/diary")
        eventually("its node's disk is told", lambda: f"Node {FULL}: 100% of its disk" in problems(driver))
        driver.get(f"http://127.0.0.1:{port}/ui/#/stack/elsewhere")
        eventually("the other stack is shown", lambda: "Service crash: " in problems(driver))
        assert f"Node {FULL}: 100% of its disk" not in problems(driver)


def test_a_worker_tells_what_is_wrong_with_it_and_where_its_managers_are(faulty: Cluster) -> None:
    def top(host: str) -> str:
        return faulty.playground.run(host, ["shoal", "top", "--once"]).stdout

    with at_loopback(faulty.playground.host(FULL).socket) as port, browser() as driver:
        driver.get(f"http://127.0.0.1:{port}/ui/")
        eventually("the disk is told", lambda: "100% of its disk is in use" in problems(driver))
        assert "Its managers show the whole cluster: 192.0.2.11." in driver.find_element(By.ID, "main").text
    eventually("its task is told", lambda: "Service unwritten: 0 of 1 running. " in top(FULL))
    assert "Service crash" not in top(FULL)  # it is elsewhere
    eventually("its loneliness is told", lambda: "no connection to the managers: " in top(CUT_OFF))
