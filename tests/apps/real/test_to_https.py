"""Real applications go from `ports: ["80:80"]` to HTTPS by the manual's steps, under traffic."""

import itertools
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from textwrap import indent

import pytest

from shoal.tools.playground.layout import CLIENT_ADDRESS
from tests.apps.real.application import Edit
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.project import DEPLOY, Project, version_of
from tests.apps.real.visitor import PATIENCE_SECONDS, Answer, Request
from tests.apps.stack import soon
from tests.manual.blocks import block
from tests.support.acme_server import CADDY, DIRECTORY, AcmeServer
from tests.support.cluster import playground
from tests.support.haproxy import daemon_with_haproxy

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not CADDY.exists(), reason="there is no caddy: setup/tests fetches it"),
]

PORT = '    ports: ["80:80"]\n'
USUAL_HEADERS = """\
        proxy_set_header X-Forwarded-Proto $scheme;
        proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        proxy_set_header X-Real-IP $remote_addr;
"""
WHO = {
    "django": Edit(
        "photos/views.py",
        "def home(request):\n",
        "def home(request):\n    if 'who' in request.GET:\n"
        "        addresses = request.headers['X-Real-IP'], request.headers['X-Forwarded-For']\n"
        "        return HttpResponse(' '.join((request.scheme, *addresses)))\n",
    ),
    "wordpress": Edit(
        "compose.yml",
        "        define('WP_SITEURL'",
        "        if (isset($$_GET['who'])) exit(strtok(WP_HOME, ':') . "
        '" $$_SERVER[HTTP_X_REAL_IP] $$_SERVER[HTTP_X_FORWARDED_FOR]");\n'
        "        define('WP_SITEURL'",
    ),
}


class Browser:
    """It keeps its connections to one host, follows a redirect to HTTPS at another, and never retries."""

    def __init__(self, project: Project, host: int, trust: ssl.SSLContext) -> None:
        self._name, self._trust = project.host_name, trust
        self._addresses = {"http": (project.addresses[host], 80), "https": (project.addresses[host - 1], 443)}
        self._connections = {scheme: HTTPConnection(self._name) for scheme in self._addresses}

    def ask(self, request: Request, scheme: str = "http") -> tuple[str, Answer]:
        connection = self._connections[scheme]
        try:
            if connection.sock is None:
                connection.sock = socket.create_connection(self._addresses[scheme], PATIENCE_SECONDS)
                if scheme == "https":
                    connection.sock = self._trust.wrap_socket(connection.sock, server_hostname=self._name)
            connection.request(request.method, request.path, request.body, request.headers)
            with connection.getresponse() as response:
                answer = Answer(response.status, str(response.headers), response.read().decode(), 0, 0)
        except (OSError, HTTPException) as error:
            connection.close()
            return scheme, Answer(0, "", repr(error), 0, 0)
        return self.ask(request, "https") if (scheme, answer.status) == ("http", 308) else (scheme, answer)

    def close(self) -> None:
        for each in self._connections.values():
            each.close()


class Visitors:
    """Two browsers read and write through each host. One of them opens a connection for each request."""

    def __init__(self, project: Project, trust: ssl.SSLContext) -> None:
        self._project, self._trust = project, trust
        self._kinds = list(itertools.product(range(len(project.addresses)), (True, False)))
        self._numbers = itertools.count(1)
        self.answered: Counter[tuple[int, bool, str]] = Counter()
        self.failures: list[str] = []

    @contextmanager
    def browsing(self) -> Iterator[None]:
        ended = threading.Event()
        with ThreadPoolExecutor(len(self._kinds), initializer=self._project.enter_client) as pool:
            running = [pool.submit(self._browse, *kind, ended) for kind in self._kinds]
            try:
                self.check("http")
                yield
            finally:
                ended.set()
            for each in running:
                each.result()
        assert self.failures == []

    def check(self, scheme: str) -> None:
        """Wait until each browser has had further answers by this scheme. None may have failed so far."""
        goals = {(*kind, scheme): self.answered[(*kind, scheme)] + 4 for kind in self._kinds}
        soon(scheme, lambda: self.failures or all(self.answered[key] >= goals[key] for key in goals))
        assert self.failures == []

    def seen_as(self, claimed_scheme: str) -> list[str]:
        """Return the scheme and the addresses that the application sees of a client who claims others."""
        claims = dict.fromkeys(("X-Real-IP", "X-Forwarded-For"), "203.0.113.9")
        request = Request(path="/?who", headers=claims | {"X-Forwarded-Proto": claimed_scheme})
        with (
            ThreadPoolExecutor(1, initializer=self._project.enter_client) as pool,
            closing(Browser(self._project, 0, self._trust)) as browser,
        ):
            return pool.submit(browser.ask, request).result()[1].text.split()

    def _browse(self, host: int, keeps: bool, ended: threading.Event) -> None:
        application, turns = self._project.application, itertools.count()
        with closing(Browser(self._project, host, self._trust)) as browser:
            while not ended.wait(0.1):
                writes = next(turns) % 4 == 0
                scheme, answer = browser.ask(application.write(next(self._numbers)) if writes else Request())
                if application.acknowledges(answer) if writes else version_of(answer):
                    self.answered[host, keeps, scheme] += 1
                else:
                    self.failures.append(f"{host=} {keeps=} {scheme}: {answer.status} {answer.text[-160:]}")
                if not keeps:
                    browser.close()


def deploy(project: Project, *edits: Edit) -> None:
    for edit in edits:
        edit.apply(project.folder)
    project.run(DEPLOY)


def ingress_answers(project: Project) -> set[bool]:
    """Return whether the ingress answers at port 80, for each host."""
    stray = Request(headers={"Host": "other.example.org"})
    return {"No service has this host name" in project.ask(stray, each).text for each in project.addresses}


@pytest.mark.parametrize(("name", "hosts"), [("django", 2), ("wordpress", 1)])
def test_no_request_fails_on_the_way_to_https(name: str, hosts: int, tmp_path: Path) -> None:
    application, authority = APPLICATIONS[name], AcmeServer(tmp_path)
    recipe = indent(block("docs/how-to/ingress.md", "proxy_set_header").text.strip() + "\n", 8 * " ")
    with daemon_with_haproxy() as daemon, playground(hosts=hosts, managers=1, daemon=daemon) as cluster:
        for image in application.first_images:
            cluster.load(image.archive())
        project = Project(application, cluster, tmp_path / application.name)
        authority.know(cluster.playground, project.host_name, project.addresses[-1])
        authority.start(cluster.playground)
        project.check_out(application.version(1), WHO[name])
        compose = (project.folder / "compose.yml").read_text()
        route = compose[compose.index("    x-shoal:\n") :].partition("\n\n")[0] + "\n"
        usual = [Edit("nginx.conf", recipe, USUAL_HEADERS)] if name == "django" else []
        deploy(project, Edit("compose.yml", route, PORT), *usual)
        project.set_up()
        project.ask(application.write(0), project.addresses[0])  # two first uploads race to make their folder
        trust = ssl.create_default_context(cafile=authority.root)
        visitors = Visitors(project, trust)

        with visitors.browsing():
            said = project.run(f"shoal ingress enable --acme {DIRECTORY} --acme-ca-file {authority.root}")
            assert f"Port 80 stays with {application.name}_" in said
            visitors.check("http")
            deploy(project, Edit("compose.yml", PORT, PORT + route))
            assert ingress_answers(project) == {False}
            deploy(project, Edit("compose.yml", PORT, ""))
            soon("the ingress has the port", lambda: ingress_answers(project) == {True})
            visitors.check("http")

        with visitors.browsing():  # now the kept connections are the proxy's
            project.run("shoal rollback --yes")
            soon("the service has the port again", lambda: ingress_answers(project) == {False})
            visitors.check("http")
            cluster.playground.restart_daemon("host1")
            cluster.wait_ready(managers=1)
            visitors.check("http")
            assert ingress_answers(project) == {False}
            deploy(project)
            soon("the ingress has the port", lambda: ingress_answers(project) == {True})

        with visitors.browsing():
            deploy(project, *(Edit(each.file, each.new, each.old) for each in usual))
            assert visitors.seen_as("https") == ["http", CLIENT_ADDRESS, CLIENT_ADDRESS]
            deploy(project, Edit("compose.yml", "port: 80}", "port: 80, tls: acme}"))
            visitors.check("https")
            assert visitors.seen_as("http") == ["https", CLIENT_ADDRESS, CLIENT_ADDRESS]
        print(f"{visitors.answered.total()} requests, none failed")
