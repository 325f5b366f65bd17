"""Real applications on one host use a route's options, maintenance and the web page, and work after each."""

import gzip
import itertools
import re
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from socket import create_connection

import pytest
from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

from tests.apps.real.application import Application, Edit
from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.project import DEPLOY, Project, version_of
from tests.apps.real.visitor import PATIENCE_SECONDS, Answer, Request
from tests.apps.stack import soon
from tests.support.acme_server import CADDY, DIRECTORY, AcmeServer
from tests.support.browser import browser, browser_program, into_host
from tests.support.cluster import Cluster, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.web_page import agree, field, follow, press, text

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not CADDY.exists(), reason="there is no caddy: setup/tests fetches it"),
    pytest.mark.skipif(
        not browser_program(), reason="needs Chromium and its driver: install chromium-driver"
    ),
]

POLICY = "frame-ancestors 'none'; img-src 'self' data:"
OPTIONS = (
    Edit("error.html", "", "<h1>À bientôt</h1><p>{{message}}</p>\n"),
    Edit(
        "compose.yml",
        "port: 80}",
        "port: 80, tls: acme, hsts: true, compress: true, error-page: ./error.html,\n"
        f'        headers: {{Content-Security-Policy: "{POLICY}", Server: ""}}}}',
    ),
)
MESSAGE, MESSAGE_AS_HTML = "<b>90% done</b> & more", "&lt;b&gt;90% done&lt;/b&gt; &amp; more"

# By the stack's name.
MAX_LINES = {"photos": 22, "blog": 11}  # with room for four waits; six lines are Django's build
COMPRESSIBLE = {"photos": "/photos/", "blog": "/"}
START_LINE = {"photos": "Listening at", "blog": "resuming normal operations"}
COUNT_UPLOADS = {
    "photos": "python manage.py shell -c "
    "'from photos.models import Photo; print(Photo.objects.count(), \"uploads\")'",
    "blog": 'php -r \'require "wp-load.php"; echo wp_count_posts("attachment")->inherit, " uploads";\'',
}


class Site(Project):
    """A project whose visitors come by HTTPS. It remembers what they have stored."""

    def __init__(self, application: Application, cluster: Cluster, folder: Path, root: Path) -> None:
        super().__init__(application, cluster, folder)
        self.server = self.full_name(application.server)
        self.version = 1
        self.written: set[int] = set()
        self._numbers = itertools.count(1)
        self._trust = ssl.create_default_context(cafile=root)

    def ask(self, request: Request, address: str = "") -> Answer:
        with ThreadPoolExecutor(1, initializer=self.enter_client) as own_thread:
            try:
                return own_thread.submit(self._ask, request, address or self.addresses[0]).result()
            except (OSError, HTTPException) as error:
                return Answer(0, "", repr(error), 0, 0)

    def _ask(self, request: Request, address: str) -> Answer:
        with closing(HTTPConnection(self.host_name)) as connection:
            plain = create_connection((address, 443), PATIENCE_SECONDS)
            connection.sock = self._trust.wrap_socket(plain, server_hostname=self.host_name)
            headers = {"Accept-Encoding": "gzip", **request.headers}
            connection.request(request.method, request.path, request.body, headers)
            with connection.getresponse() as response:
                body = response.read()
        if response.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        return Answer(response.status, str(response.headers), body.decode(), 0, 0)

    def release(self) -> str:
        """Deploy the present version, and return what is printed."""
        self.check_out(self.application.version(self.version), *OPTIONS)
        return self.run(DEPLOY)

    def write(self) -> Answer:
        number = next(self._numbers)
        answer = self.ask(self.application.write(number))
        if self.application.acknowledges(answer):
            self.written.add(number)
        return answer

    def use(self) -> None:
        """Read and upload at the first attempt, and find just the uploads that were acknowledged."""
        answer = self.ask(Request())
        assert version_of(answer) == self.version, answer
        answer = self.write()
        assert self.application.acknowledges(answer), answer
        eventually("the uploads are stored", lambda: self.application.stored(self) == self.written)

    def await_opening(self) -> None:
        soon("the site answers", lambda: version_of(self.ask(Request())))

    def await_own_page(self, message: str) -> Answer:
        """Wait until visitors get the project's error page, and return the answer to an upload."""
        wanted = f"<h1>À bientôt</h1><p>{message}</p>\n"
        soon("the project's page is shown", lambda: self.ask(Request()).text == wanted)
        answer = self.write()
        assert answer.text == wanted
        check_headers(answer)
        return answer

    def await_servers(self, count: int, without: str = "") -> list[str]:
        """Wait until so many of the server's tasks run, and not that one. Return their ids."""

        def running() -> list[str]:
            ids = [task["ID"] for task in self.cluster.tasks_in(self.server, "running")]
            return ids if len(ids) == count and without not in ids else []

        return soon(f"{count} tasks run", running)


def header(answer: Answer, name: str) -> list[str]:
    return re.findall(rf"(?im)^{name}: (.*)$", answer.headers)


def check_headers(answer: Answer) -> None:
    assert header(answer, "Content-Security-Policy") == [POLICY]
    assert header(answer, "Strict-Transport-Security") == ["max-age=31536000"]
    assert header(answer, "Server") == []


def check_maintenance(site: Site) -> None:
    answer = site.await_own_page(MESSAGE_AS_HTML)
    assert answer.status == 503
    assert header(answer, "Retry-After") == ["60"]


@pytest.fixture(scope="module", params=["django", "wordpress"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    application, authority = APPLICATIONS[request.param], AcmeServer(tmp_path_factory.mktemp("acme"))
    with daemon_with_haproxy() as daemon, playground(hosts=1, managers=1, daemon=daemon) as cluster:
        for image in application.first_images:
            cluster.load(image.archive())
        folder = cluster.playground.layout.directory.with_name(application.name)
        folder.mkdir()
        site = Site(application, cluster, folder, authority.root)
        authority.know(cluster.playground, site.host_name, site.addresses[0])
        authority.start(cluster.playground)
        site.run(f"shoal ingress enable --acme {DIRECTORY} --acme-ca-file {authority.root}")
        site.release()
        site.set_up()
        site.await_opening()
        site.use()
        yield site


@pytest.fixture
def page(site: Site) -> Iterator[Chrome]:
    """The stack's page, reached from the first one."""
    (login,) = re.findall(r"/ui/#/login/\S+", site.run("shoal web"))
    with into_host(site.cluster.playground.states()[0].pid, 2376) as port, browser() as driver:
        driver.get(f"https://127.0.0.1:{port}{login}")
        shows(driver, "main", site.host_name)
        assert text(driver, "h1") == "Stacks"
        follow(driver, site.application.name)
        shows(driver, "main", "Back up now")
        yield driver
        assert not [line for line in driver.get_log("browser") if line["source"] == "javascript"]


def shows(page: Chrome, selector: str, words: str) -> None:
    eventually(f"{selector} shows {words!r}", lambda: words in text(page, selector))


def press_for_server(site: Site, page: Chrome, words: str) -> None:
    press(page, words, f"//*[@aria-label='Services']//tr[.//a[.='{site.application.server}']]")


def test_headers_and_hsts(site: Site) -> None:
    for answer in (site.ask(Request()), site.ask(Request(path="/missing/")), site.write()):
        check_headers(answer)
    by_http = Project.ask(site, Request())
    assert by_http.status == 308
    assert header(by_http, "Strict-Transport-Security") == []
    site.use()


def test_compression(site: Site) -> None:
    path = COMPRESSIBLE[site.application.name]
    packed = site.ask(Request(path=path))
    plain = site.ask(Request(path=path, headers={"Accept-Encoding": "identity"}))
    assert (packed.status, header(packed, "Content-Encoding")) == (200, ["gzip"])
    assert header(plain, "Content-Encoding") == []
    assert packed.text == plain.text
    site.use()


def test_the_second_deployment_prints_a_few_lines_and_is_in_the_timeline(site: Site, page: Chrome) -> None:
    site.version = 2
    said = site.release()
    assert len(said.splitlines()[1:]) <= MAX_LINES[site.application.name], said
    assert "Note:" not in said
    assert "one node" not in said
    for number in (1, 2):
        shows(page, "[aria-label=Timeline]", f"Release {number} of {site.application.name} deployed")
    site.use()


def test_maintenance_by_command(site: Site) -> None:
    site.run(f"shoal maintenance on --message '{MESSAGE}'")
    check_maintenance(site)
    site.run("shoal maintenance off")
    site.await_opening()
    site.use()


def test_maintenance_by_button(site: Site, page: Chrome) -> None:
    press(page, "Start maintenance")
    field(page).send_keys(MESSAGE)
    agree(page, "Show the maintenance page")
    shows(page, ".notice", MESSAGE)
    check_maintenance(site)
    press(page, "End maintenance")
    agree(page, "Serve visitors again")
    shows(page, "[aria-label=Timeline]", "maintenance off")
    site.await_opening()
    site.use()


def test_a_restart_and_the_logs_of_both_tasks(site: Site, page: Chrome) -> None:
    (old,) = site.await_servers(1)
    press_for_server(site, page, "Restart")
    agree(page, f"Restart {site.server}")
    (new,) = site.await_servers(1, without=old)
    choice = Select(page.find_element(By.CSS_SELECTOR, "[aria-label=Task]"))
    for task, mark in ((old, " (stopped)"), (new, "")):
        name = f"{site.application.server}.1 {task[:5]}{mark}"
        shows(page, "[aria-label=Task]", name)
        choice.select_by_value(task)
        shows(page, "pre", START_LINE[site.application.name])
        assert [line for line in text(page, "pre").splitlines() if name not in line] == []
    site.use()


def test_scaling_and_the_own_error_page_without_a_server(site: Site, page: Chrome) -> None:
    def scale(replicas: int) -> None:
        press_for_server(site, page, "Scale")
        field(page).send_keys(Keys.END + Keys.BACKSPACE + str(replicas))
        agree(page, f"Scale to {replicas}")

    scale(2)
    site.await_servers(2)
    site.use()
    scale(0)
    # Django's nginx still runs, and its page is replaced.
    assert site.await_own_page("").status == {"photos": 502, "blog": 503}[site.application.name]
    scale(1)
    site.await_opening()
    site.use()


def test_the_console_reads_the_database(site: Site, page: Chrome) -> None:
    press_for_server(site, page, "Open console")
    shows(page, ".terminal", f"Connected to {site.server}.")
    ActionChains(page).send_keys(f"{COUNT_UPLOADS[site.application.name]}; exit{Keys.ENTER}").perform()
    shows(page, ".window", f"{len(site.written)} uploads")
    site.use()


def test_the_button_makes_a_backup_that_can_be_restored(site: Site, page: Chrome) -> None:
    (site.folder / "repository.pass").write_text("a long passphrase")
    site.run(f"shoal backup setup {site.folder.parent}/repository --passphrase-file repository.pass")
    site.use()
    saved = set(site.written)
    press(page, "Back up now")
    agree(page, "Start the backup")
    volumes = len(site.application.volumes)
    soon("all are saved", lambda: text(page, "[aria-label=Volumes]").count(" ago") == volumes)
    site.use()
    site.run(f"shoal restore stack {site.application.name} --yes")
    site.written = saved
    site.await_opening()
    site.use()
