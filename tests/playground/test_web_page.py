"""The web page in a real browser: from a fault to its cause, and from there to the change that mends it."""

import json
import re
from collections.abc import Iterator

import pytest
from selenium.webdriver import ActionChains, Chrome
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

from cluster.extensions.canary import CANARY
from shoal.client import Client, Release
from tests.support.browser import at_loopback, browser, browser_program, into_host
from tests.support.cluster import Cluster, eventually
from tests.support.shoal_command import shoal
from tests.support.web_page import agree, cut_off, field, follow, press, text

pytestmark = [
    pytest.mark.playground,
    pytest.mark.long,
    pytest.mark.skipif(
        not browser_program(), reason="needs Chromium and its driver: install chromium-driver"
    ),
]


@pytest.fixture(scope="module")
def chromium() -> Iterator[Chrome]:
    with browser() as driver:
        yield driver


@pytest.fixture
def page(cluster: Cluster, chromium: Chrome) -> Iterator[tuple[Chrome, str]]:
    """The module's browser in a new tab, which has an empty session storage; and the page's address."""
    first_tab, size = chromium.current_window_handle, chromium.get_window_size()
    chromium.switch_to.new_window("tab")
    chromium.get_log("browser")  # reading empties the log
    with at_loopback(cluster.playground.host("host1").socket) as port:
        yield chromium, f"http://127.0.0.1:{port}/ui/"
        chromium.close()
    chromium.switch_to.window(first_tab)
    chromium.set_window_size(size["width"], size["height"])


def test_from_a_fault_to_its_cause_and_its_cure(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.create("crash", "--", "sh", "-c", "echo no database; exit 3")
    cluster.run("web", replicas=2)
    driver.get(address)
    eventually("the page says why", lambda: "it failed (exit code 3)" in text(driver, ".problems"))
    follow(driver, "crash")
    eventually("its log is there", lambda: "no database" in text(driver, "pre"))

    driver.get(f"{address}#/")
    follow(driver, "web")
    eventually("the service is shown", lambda: "web: 2 of 2 run" in text(driver, "h1"))
    press(driver, "Scale")
    field(driver).send_keys(Keys.END + Keys.BACKSPACE)
    assert not driver.find_elements(By.CSS_SELECTOR, "dialog .primary:enabled"), "an empty field is not 0"
    field(driver).send_keys("3")
    eventually("the plan is shown", lambda: "1 task would start" in text(driver, "dialog"))
    assert len(cluster.tasks("web", **{"desired-state": "running"})) == 2  # nothing is done before one agrees
    agree(driver, "Scale to 3")
    cluster.running("web", 3)
    press(driver, "Restart")
    eventually("it asks", lambda: "Restart the tasks" in text(driver, "dialog"))
    driver.get(f"{address}#/")
    eventually("the question goes with its view", lambda: not text(driver, "dialog"))
    assert not [line for line in driver.get_log("browser") if line["level"] == "SEVERE"]


def test_by_keyboard_and_on_a_phone(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("web", "--label", "x=<img src=x onerror=alert(1)>")
    driver.set_window_size(390, 800)
    driver.get(address)
    eventually("services are listed", lambda: driver.find_elements(By.LINK_TEXT, "web"))
    wide = "return document.documentElement.scrollWidth > document.documentElement.clientWidth"
    assert not driver.execute_script(wide)
    for _ in range(30):
        ActionChains(driver).send_keys(Keys.TAB).perform()
        if driver.execute_script("return document.activeElement.textContent") == "web":
            break
    ActionChains(driver).send_keys(Keys.ENTER).perform()
    eventually("the service is shown", lambda: "web: 1 of 1 run" in text(driver, "h1"))
    for view, words in {
        "nodes": "host3",
        "stacks": "Network map",
        "map": "web 1/1",
        "releases": "Timeline",
        "events": "service web: create",
        "changes": "create service web",
        "volumes": "shoal backup setup",
        "certificates": "No service has an HTTPS host name",
        "": "peak",
    }.items():
        driver.get(f"{address}#/{view}")
        eventually(f"{view} are shown", lambda words=words: words in text(driver, "main"))
        assert not driver.execute_script(wide), view


def test_a_canary_is_aborted_and_the_next_is_promoted(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("web", "--label", f"{CANARY}=1", "--stop-grace-period", "0s", replicas=2)
    driver.get(f"{address}#/rollouts")
    for button, hostname in (("Abort the update", None), ("Promote the canary", "new")):
        cluster.update("web", "--hostname", "new")
        eventually("the canary is shown", lambda: "canary: 1" in text(driver, ".card"))
        press(driver, button)
        agree(driver, button)
        eventually("the trial has ended", lambda: not driver.find_elements(By.CSS_SELECTOR, ".card"))
        (service,) = json.loads(cluster.docker("service", "inspect", "web"))
        assert service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Hostname") == hostname


def test_a_refresh_keeps_what_the_user_has_selected(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("web")
    driver.get(f"{address}#/services")
    eventually("it is listed", lambda: "1/1" in text(driver, "tbody"))
    driver.execute_script("getSelection().selectAllChildren(document.querySelector('tbody a'))")
    cluster.update("web", "--replicas", "0")
    eventually("the page is refreshed", lambda: "0/0" in text(driver, "tbody"))
    assert driver.execute_script("return getSelection().toString()") == "web"


def test_who_changed_a_service_and_what_differs_now(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("painter", "--label", "com.docker.stack.namespace=shop")
    cluster.update("painter", "--hostname", "red")
    cluster.update("painter", "--hostname", "blue")
    driver.get(f"{address}#/history/service/painter")

    def rows() -> list[str]:
        return driver.execute_script(
            "return [...document.querySelectorAll('tbody tr')].map((r) => r.innerText)"
        )

    blue, red, new = eventually("all three versions are shown", lambda: len(rows()) == 3 and rows())
    assert "red → blue" in blue
    assert "→ red" in red
    assert "create service painter" in new
    who = json.loads(cluster.playground.run("host1", ["shoal", "history", "painter", "--json"]).stdout)
    assert who[1]["User"] in red

    driver.find_elements(By.LINK_TEXT, "update service painter")[1].click()
    eventually("what differs since", lambda: "red → blue" in text(driver, "main ul"))
    driver.get(f"{address}#/stacks")
    follow(driver, "shop")
    eventually("the stack's history", lambda: "update service painter" in text(driver, ".timeline"))
    assert not [line for line in driver.get_log("browser") if line["level"] == "SEVERE"]


def test_releases_and_the_way_back(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    subject = "<img src=x onerror=alert(1)>"
    container = {"Image": "busybox", "Command": ["sleep", "1000"], "StopSignal": "SIGKILL"}
    spec = {"Name": "gallery_web", "TaskTemplate": {"ContainerSpec": container}}

    def deploy(commit: str, **more: object) -> Release:
        wanted = {
            "Services": [{"Spec": spec | more}],
            "Commit": commit * 40,
            "Subject": subject,
            "Timeout": 3600,
        }
        return client.deploy_stack("gallery", wanted, resolve_image=False)

    with Client(cluster.playground.host("host1").docker_host) as client:
        for commit in "ab":
            client.wait_for_release(
                deploy(commit, Mode={"Replicated": {"Replicas": 0}}, Labels={"of": commit})
            )
        driver.get(f"{address}#/releases")
        eventually("the releases are listed", lambda: f"deployed\naaaaaaa {subject}" in text(driver, "tbody"))
        driver.get(f"{address}#/release/gallery")
        way_back = "shoal rollback --stack gallery returns to release 1."
        eventually("the way back is named", lambda: way_back in text(driver, "main"))
        nowhere = {"ContainerSpec": container, "Placement": {"Constraints": ["node.labels.disk==none"]}}
        deploy("c", Mode={"Replicated": {"Replicas": 1}}, TaskTemplate=nowhere)
        eventually("the progress is shown", lambda: "Release 3: deploying" in text(driver, "main"))
        assert "running" not in text(driver, ".timeline")
        assert "Release 3 is cancelled" in shoal(cluster, "cancel", "--stack", "gallery")
        assert "was rolled back to release 1" in shoal(
            cluster, "rollback", "--stack", "gallery", "--release=1", "--yes"
        )
        assert client.service("gallery_web").json["Spec"]["Labels"]["of"] == "a"
    eventually("the rollback is listed", lambda: "deployed, rollback to 1" in text(driver, "main"))
    assert not [line for line in driver.get_log("browser") if line["level"] == "SEVERE"]


STACK = "customer-portal-production"
CAUSE = "FATAL:  <b>database</b> files in `/data` are incompatible"


def fail_release(cluster: Cluster, name: str, **more: object) -> None:
    """Deploy a stack with long names, and then a release in which the service `name` crashes."""

    def service(name: str, script: str, **more: object) -> dict[str, object]:
        volume = {"Type": "volume", "Source": f"{STACK}_{name}_data", "Target": "/data"}
        container = {
            "Image": "busybox",
            "Command": ["sh", "-c", script],
            "Env": ["DJANGO_SOCIAL_AUTH_GOOGLE_OAUTH2_WHITELISTED_DOMAINS=none"],
            "Mounts": [volume],
            "StopSignal": "SIGKILL",
        }
        return {"Spec": {"Name": f"{STACK}_{name}", "TaskTemplate": {"ContainerSpec": container | more}}}

    good = {each: service(each, "sleep 1000") for each in ("postgresql_primary", "notifications_worker")}
    bad = good | {name: service(name, f"seq 101 130; echo '{CAUSE}'; exit 1", **more)}
    with Client(cluster.playground.host("host1").docker_host) as client:
        for services in (good, bad):
            wanted = {"Services": list(services.values()), "Defaults": "safe", "Timeout": 3600}
            number = client.deploy_stack(STACK, wanted, resolve_image=False).number
            path = f"/shoal/stacks/{STACK}/deployments/{number}"
            eventually("it ends", lambda path=path: not cluster.curl("host1", "GET", path)[1]["Active"], 90)


@pytest.mark.parametrize("name", ["postgresql_primary", "removed_by_the_rollback"])
def test_a_failed_release_is_explained(cluster: Cluster, page: tuple[Chrome, str], name: str) -> None:
    driver, address = page
    fail_release(cluster, name)
    for view, parts in {
        "": [".problems"],
        "timeline": [".timeline"],
        f"release/{STACK}": ["main .output"],
        f"stack/{STACK}": [".timeline", ".problems"],
    }.items():
        driver.get(f"{address}#/{view}")
        driver.refresh()
        for part in parts:
            eventually(f"{view} {part} has the cause", lambda part=part: CAUSE in text(driver, part))
        assert "`" not in text(driver, "main").replace("`/data`", "")
    assert text(driver, ".problems code").startswith("shoal ")
    assert text(driver, ".problems").count(CAUSE) == 1

    driver.find_element(By.CSS_SELECTOR, ".problems summary").click()
    cluster.docker("service", "scale", "--detach", f"{STACK}_notifications_worker=0")
    eventually("the page is refreshed", lambda: "0/0" in text(driver, "[aria-label=Services]"))
    assert text(driver, ".problems .output").splitlines()[1:] == [*map(str, range(112, 131)), CAUSE]


def test_a_crash_of_several_replicas_shows_one_log(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    idle = {"Image": "busybox", "Command": ["sleep", "1000"], "StopSignal": "SIGKILL"}
    with Client(cluster.playground.host("host1").docker_host) as client:
        for script in ("sleep 1000", f"echo '{CAUSE}'; exit 1"):
            container = idle | {"Command": ["sh", "-c", script]}
            spec = {
                "Name": "pair_web",
                "TaskTemplate": {"ContainerSpec": container},
                "Mode": {"Replicated": {"Replicas": 6}},
                "UpdateConfig": {"Parallelism": 0, "FailureAction": "rollback"},
            }
            other = {"Name": "pair_other", "TaskTemplate": {"ContainerSpec": idle}}
            wanted = {"Services": [{"Spec": spec}, {"Spec": other}], "Defaults": "safe", "Timeout": 3600}
            number = client.deploy_stack("pair", wanted, resolve_image=False).number
            path = f"/shoal/stacks/pair/deployments/{number}"
            eventually("it ends", lambda path=path: not cluster.curl("host1", "GET", path)[1]["Active"], 90)
    driver.get(f"{address}#/stack/pair")
    eventually("the cause is shown", lambda: CAUSE in text(driver, ".problems"))
    cluster.docker("service", "scale", "--detach", "pair_other=0")
    eventually("the page is refreshed", lambda: "0/0" in text(driver, "[aria-label=Services]"))
    assert driver.find_elements(By.CSS_SELECTOR, ".problems .effect")
    assert text(driver, ".problems").count(CAUSE) == 1


def test_a_failure_shows_no_log_that_the_user_may_not_read(
    cluster: Cluster, page: tuple[Chrome, str]
) -> None:
    driver, address = page
    secret = cluster.docker("secret", "create", "of-the-admins", "-", stdin="x")
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
    secrets = [{"SecretID": secret, "SecretName": "of-the-admins", "File": file}]
    fail_release(cluster, "postgresql_primary", Secrets=secrets)
    user = shoal(cluster, "user", "create", "tim", "--role", "viewer", "--stack", STACK)
    try:
        driver.get(f"{address}#/stack/{STACK}")
        eventually("an admin reads the log", lambda: CAUSE in text(driver, ".problems"))
        (token,) = re.findall(r"shoal-[\w-]{16,}", user)
        driver.execute_script("localStorage.setItem('shoal-token', arguments[0])", token)
        driver.refresh()
        for part in (".problems", ".timeline"):
            eventually("he is told why not", lambda part=part: "tim may not read" in text(driver, part))
            assert "non-zero exit (1)" in text(driver, part)
        assert "incompatible" not in driver.page_source
    finally:
        cluster.playground.run("host1", ["shoal", "user", "rm", "tim"])


def test_an_update_outside_a_release_is_explained(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("db", "--update-failure-action", "rollback", "--", "sh", "-c", 'eval "$RUN"; sleep 1000')
    cluster.update("db", "--env-add", f"RUN=echo '{CAUSE}'; exit 1")
    eventually(
        "it is rolled back",
        lambda: cluster.inspect("service", "db").get("UpdateStatus", {}).get("State") == "rollback_completed",
    )
    for view, part in {"service/db": ".problems", "timeline/summary/service/db": ".output"}.items():
        driver.get(f"{address}#/{view}")
        eventually(f"{view} has the cause", lambda part=part: CAUSE in text(driver, part))


def test_nothing_is_cut_off_at_1280_pixels(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    size = {"width": 1280, "height": 800, "deviceScaleFactor": 1, "mobile": False}
    driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
    fail_release(cluster, "postgresql_primary")
    name, host = f"{STACK}_administration_interface", "administration.customerportal.production.example.org"
    labels = (f"com.docker.stack.namespace={STACK}", f"shoal.http.host={host}", "shoal.http.port=80")
    image = "registry.example.org/platform/customer_portal_backend:" + "3d9a8fb0" * 5
    nowhere = "--constraint=node.labels.availability_zone==eu_central_1a"
    cluster.docker("network", "create", "--driver", "overlay", f"{STACK}_internal_backend_network")
    network = f"--network={STACK}_internal_backend_network"
    cluster.create(name, *(f"--label={each}" for each in labels), nowhere, network, image=image)
    for view, words in {
        "": CAUSE,
        "services": image,
        f"service/{name}": "pending",
        "map": name,
        "timeline/all": CAUSE,
        f"release/{STACK}": CAUSE,
        "nodes": "host3",
        f"node/{cluster.tasks_in(f'{STACK}_notifications_worker', 'running')[0]['NodeID']}": STACK,
        "volumes": "_data",
        "certificates": "Host name",
        "paths": "Trace a packet",
        f"stack/{STACK}": "WHITELISTED_DOMAINS",
    }.items():
        driver.get(f"{address}#/{view}")
        driver.refresh()
        eventually(f"{view} is shown", lambda words=words: words in text(driver, "main"))
        assert cut_off(driver) == [], view
    press(driver, text(driver, ".timeline td button"))
    eventually("the preview is there", lambda: "Previewing" not in (text(driver, "dialog") or "Previewing"))
    assert cut_off(driver) == []


def test_an_applications_page(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page

    def service(name: str, script: str, colour: str, **more: object) -> dict[str, object]:
        container = {"Image": "busybox", "Command": ["sh", "-c", script], "StopSignal": "SIGKILL"}
        template = {"ContainerSpec": container | {"Env": [f"COLOUR={colour}"]}}
        return {"Spec": {"Name": f"notes_{name}", "TaskTemplate": template, **more}}

    def colour() -> list[str]:
        return cluster.inspect("service", "notes_idle")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]

    script = "echo '<b>applied</b>'; echo GET /healthz; echo done"
    migrate = service("migrate", script, "mauve", Mode={"ReplicatedJob": {}}) | {"Migration": True}
    route = {"shoal.http.host": "notes.example.org,*.example.org", "shoal.http.port": "80"}
    with Client(cluster.playground.host("host1").docker_host) as client:
        for each in ("mauve", "ochre"):
            idle = service("idle", "true", each, Mode={"Replicated": {"Replicas": 0}}, Labels=route)
            wanted = {
                "Services": [migrate, idle],
                "Timeout": 3600,
                "Expires": {"After": 86400, "Volumes": True},
            }
            client.wait_for_release(client.deploy_stack("notes", wanted, resolve_image=False))
    driver.set_window_size(390, 800)
    driver.get(f"{address}#/stacks")
    follow(driver, "notes")
    eventually("the job is done", lambda: "migrate done" in text(driver, "[aria-label=Services]"))
    assert not driver.find_elements(By.CSS_SELECTOR, "[aria-label=Services] .bad")
    eventually(
        "variables are named", lambda: "COLOUR idle, migrate" in text(driver, "[aria-label=Variables]")
    )
    assert "with its volumes, unless it is deployed again" in text(driver, "main")
    assert not re.search("mauve|ochre", driver.page_source)
    links = "return [...document.querySelectorAll('[aria-label=Addresses] a')].map((a) => a.hostname)"
    assert driver.execute_script(links) == ["notes.example.org"]
    assert driver.execute_script("return document.documentElement.scrollWidth <= innerWidth")

    eventually(
        "its log is text", lambda: re.search(r"(?s)<b>applied</b>.*\(done\) done", text(driver, "pre"))
    )
    assert "healthz" not in text(driver, "pre")
    driver.find_element(By.CSS_SELECTOR, "[type=checkbox]").click()
    eventually("probes are shown", lambda: "healthz" in text(driver, "pre"))
    driver.find_element(By.CSS_SELECTOR, "[aria-label=Logs] [type=search]").send_keys("APPLIED" + Keys.ENTER)
    eventually(
        "one line is found",
        lambda: re.fullmatch(r".* migrate\S* \w{5} \(done\) <b>applied</b>", text(driver, "pre")),
    )
    driver.execute_script(
        "arguments[0].value = '2001-01-01T00:00'",
        driver.find_element(By.CSS_SELECTOR, "[type=datetime-local]"),
    )
    press(driver, "Search")
    eventually("nothing is so old", lambda: "No lines found" in text(driver, "[aria-label=Logs]"))

    press(driver, "Return to release 1")
    eventually(
        "the preview is there", lambda: driver.find_elements(By.CSS_SELECTOR, "dialog .primary:enabled")
    )
    assert "notes_idle" in text(driver, "dialog")
    assert colour() == ["COLOUR=ochre"]
    agree(driver, "Return to release 1")
    eventually(
        "it is rolled back", lambda: "deployed, rollback to 1" in text(driver, "[aria-label=Timeline]")
    )
    assert colour() == ["COLOUR=mauve"]
    shoal(cluster, "stack", "rm", "--volumes", "--yes", "notes")
    eventually("it is gone", lambda: "no such stack" in text(driver, "main"))
    assert not [line for line in driver.get_log("browser") if line["level"] == "SEVERE"]


def test_a_stacks_actions_are_for_those_with_the_right(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    labels = ("com.docker.stack.namespace=blog", "shoal.http.host=blog.example.org", "shoal.http.port=80")
    script = "trap 'echo Shutting down; exit' TERM; httpd; echo Listening; sleep 1000 & wait"
    cluster.run("blog_web", *(f"--label={each}" for each in labels), "--", "sh", "-c", script)
    driver.get(address)
    follow(driver, "blog")
    press(driver, "Restart")
    agree(driver, "Restart blog_web")
    eventually("the old task is marked", lambda: "(stopped) Shutting down" in text(driver, "pre"))
    Select(driver.find_element(By.CSS_SELECTOR, "[aria-label=Task]")).select_by_value("running")
    eventually(
        "the new one is alone", lambda: re.fullmatch(r".* web\.1 \w{5} Listening", text(driver, "pre"))
    )

    def offered() -> set[str]:
        script = "return [...document.querySelectorAll('button[data-needs]')]"
        return set(
            driver.execute_script(script + ".filter((b) => b.checkVisibility()).map((b) => b.textContent)")
        )

    deploys = {"Restart", "Scale", "Start maintenance"}
    assert offered() == deploys | {"Open console", "Back up now"}
    for role, buttons in (("viewer", set()), ("deployer", deploys)):
        user = shoal(cluster, "user", "create", "bo", "--role", role, "--stack", "blog")
        try:
            driver.execute_script(
                "localStorage.setItem('shoal-token', arguments[0])", *re.findall(r"shoal-[\w-]{16,}", user)
            )
            driver.refresh()
            eventually("all is read", lambda: "Network map" in text(driver, "main"))
            assert offered() == buttons
            if buttons:
                press(driver, "Start maintenance")
                field(driver).send_keys("<b>Back soon</b>")
                agree(driver, "Show the maintenance page")
                eventually("it is on", lambda: "<b>Back soon</b>" in text(driver, ".notice"))
                eventually("its state says so", lambda: text(driver, "h1") == "blog maintenance")
                press(driver, "End maintenance")
                agree(driver, "Serve visitors again")
                eventually("it is off", lambda: not text(driver, ".notice"))
                eventually("the timeline has it", lambda: "maintenance off" in text(driver, ".timeline"))
                press(driver, "Scale")
                field(driver).send_keys("0")
                eventually("it warns", lambda: "visitors would get status 503" in text(driver, "dialog"))
                agree(driver, "Scale to 0")
                eventually("the task is removed", lambda: "(ended) Listening" in text(driver, "pre"))
                driver.refresh()
                eventually("its log stays", lambda: "(ended) Listening" in text(driver, "pre"))
                assert text(driver, "h1") == "blog not serving"
        finally:
            cluster.playground.run("host1", ["shoal", "user", "rm", "bo"])


def test_a_packets_way_as_the_command_tells_it(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    driver.set_window_size(390, 800)
    cluster.docker("network", "create", "--driver", "overlay", "shop")
    cluster.run("web", "--network", "shop", "--constraint", "node.hostname==host2")
    cluster.run("client", "--network", "shop", "--constraint", "node.hostname==host2")
    driver.get(address)
    follow(driver, "client")
    follow(driver, "from here")
    source, target = driver.find_elements(By.CSS_SELECTOR, "form.path input[list]")
    assert source.get_attribute("value") == "client"
    offered = "return [...document.querySelectorAll('#sources option')].map((each) => each.value)"
    eventually(
        "sources are offered", lambda: {"host", "web", "client"} <= set(driver.execute_script(offered))
    )

    target.send_keys("web:80" + Keys.ENTER)  # nothing listens there
    steps = eventually("the way is told", lambda: driver.find_elements(By.CSS_SELECTOR, "ol.way li"))
    words = ["shoal", "network", "trace", "--format", "json", "client", "web:80"]
    told = json.loads(cluster.playground.run("host2", words).stdout)
    for step, shown in zip(told["Steps"], steps, strict=True):
        sign = "✔" if step["Good"] else "✘"
        assert shown.text.startswith(f"{sign} {step['Stage']}: {step['Text']}".replace("`", ""))
        assert step["Advice"].replace("`", "") in shown.text
    assert "nothing listens on port 80/tcp" in told["Summary"]
    assert told["Summary"] in text(driver, "main")
    wide = "return document.documentElement.scrollWidth > document.documentElement.clientWidth"
    assert not driver.execute_script(wide)

    target.clear()
    target.send_keys("nobody" + Keys.ENTER)
    eventually("it ends at the name", lambda: "✘ name" in text(driver, "main"))
    source.clear()
    source.send_keys("nobody" + Keys.ENTER)
    eventually("a mistake is told", lambda: "no container, task or service nobody" in text(driver, "main"))


def test_the_log_of_a_service_with_a_terminal(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("shell", "--tty", "--", "sh", "-c", "echo on a terminal; exec sleep 1000")
    driver.get(address)
    follow(driver, "shell")
    eventually("its log is there", lambda: "on a terminal" in text(driver, "pre"))


def test_it_says_who_one_is_until_one_logs_out(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    create = ["shoal", "user", "create", "ann", "--role", "deployer", "--stack", "shop"]
    (token,) = re.findall(r"shoal-[\w-]{16,}", cluster.playground.run("host1", create).stdout)
    try:
        driver.get(address)
        eventually("the socket's owner is named", lambda: text(driver, "#who") == "root, admin")
        driver.execute_script("localStorage.setItem('shoal-token', arguments[0])", token)
        driver.refresh()
        eventually("she is named", lambda: "ann, deployer of shop" in text(driver, "#who"))
        press(driver, "Log out")
        eventually("she is gone", lambda: text(driver, "#who") == "root, admin")
        assert driver.execute_script("return localStorage.getItem('shoal-token')") is None
    finally:
        cluster.playground.run("host1", ["shoal", "user", "rm", "ann"])


def test_a_link_or_a_token_logs_all_tabs_in_and_one_logs_them_out(cluster: Cluster) -> None:
    def at_host1(*words: str) -> str:
        done = cluster.playground.run("host1", ["shoal", *words])
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def all_tabs_show(words: str) -> None:
        for tab in driver.window_handles:
            driver.switch_to.window(tab)
            eventually(f"a tab shows {words!r}", lambda: words in driver.execute_script(shown))

    shown = "return document.body?.innerText ?? ''"  # in one step, as the page loads anew
    cluster.run("web")
    token = at_host1("user", "create", "lea", "--role", "viewer")
    try:
        origin, _, secret = at_host1("web").partition("/ui/#/login/")
        assert origin == f"https://{cluster.address('host1')}:2376"
        with into_host(cluster.playground.states()[0].pid, 2376) as port, browser() as driver:
            address = f"https://127.0.0.1:{port}/"
            driver.get(address)
            all_tabs_show("Run shoal web")
            driver.switch_to.new_window("tab")
            driver.get(f"{address}ui/#/login/{secret}")
            all_tabs_show("root, admin")
            assert driver.current_url == f"{address}ui/#/"
            driver.get(f"{address}ui/#/terminal/web")
            eventually("the terminal opens", lambda: "Connected to web.1" in text(driver, ".terminal"))
            eventually("there is a button", lambda: "Log out" in text(driver, "#who"))
            session = driver.execute_script("return localStorage.getItem('shoal-token')")
            press(driver, "Log out")
            all_tabs_show("Run shoal web")
            ask = ("curl", "-sk", "-H", f"Authorization: Bearer {session}", f"{origin}/services")
            assert "this login has ended" in cluster.from_client(*ask).stdout

            driver.get(f"{address}ui/#/login/{secret}")
            eventually("it has worked once", lambda: "link was used" in text(driver))
            driver.find_element(By.CSS_SELECTOR, "input").send_keys(token + Keys.ENTER)
            all_tabs_show("lea, viewer")
            assert token not in driver.execute_script("return JSON.stringify([localStorage, sessionStorage])")
            at_host1("user", "token", "lea")
            all_tabs_show("Run shoal web")
    finally:
        at_host1("web", "off")
        at_host1("user", "rm", "lea")


def test_a_service_is_found_by_name_also_when_it_is_made_again(
    cluster: Cluster, page: tuple[Chrome, str]
) -> None:
    driver, address = page
    driver.get(f"{address}#/service/web")
    for words in ("first life", "second life"):
        eventually("it is not there", lambda: "no such service" in text(driver, "main"))
        cluster.run("web", "--stop-grace-period", "0s", "--", "sh", "-c", f"echo {words}; exec sleep 1000")
        eventually("its log is there", lambda words=words: words in text(driver, "pre"))
        eventually("its task is there", lambda: "web.1" in text(driver, "tbody"))
        assert "no such service" not in text(driver, "main")
        cluster.docker("service", "rm", "web")


def test_a_viewer_sees_volumes_but_no_actions(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("web", "--mount", "source=unsaved,target=/data")
    create = ["shoal", "user", "create", "vic", "--role", "viewer"]
    (token,) = re.findall(r"shoal-[\w-]{16,}", cluster.playground.run("host1", create).stdout)
    try:
        driver.get(address)
        driver.execute_script("localStorage.setItem('shoal-token', arguments[0])", token)
        for view, words in {
            "service/web": "web.1",
            "node/host1": "Tasks",
            "volumes": "unsaved local",
        }.items():
            driver.get(f"{address}#/{view}")
            eventually(f"{view} is shown", lambda words=words: words in text(driver, "main"))
            eventually("he is named", lambda: "vic, viewer" in text(driver, "#who"))
            assert not re.search(r"Scale|Restart|Return to|Open console|Drain", text(driver))
        assert "web none" in text(driver, "tbody")
    finally:
        cluster.playground.run("host1", ["shoal", "user", "rm", "vic"])


def test_a_terminal_opens_for_those_with_the_right(cluster: Cluster, page: tuple[Chrome, str]) -> None:
    driver, address = page
    cluster.run("web")
    driver.get(address)
    follow(driver, "web")
    press(driver, "Open console")
    eventually("it is connected", lambda: "Connected to web.1" in text(driver, ".terminal"))
    ActionChains(driver).send_keys(r"printf '<b>%sx\b\033[K</b>\n' $((6*7)); exit 3" + Keys.ENTER).perform()
    eventually("the output is text", lambda: "<b>42</b>" in text(driver, ".window"))
    eventually("the end is told", lambda: "exit code 3" in text(driver, ".terminal"))
    assert not [line for line in driver.get_log("browser") if line["level"] == "SEVERE"]

    create = ["shoal", "user", "create", "vera", "--role", "viewer"]
    (token,) = re.findall(r"shoal-[\w-]{16,}", cluster.playground.run("host1", create).stdout)
    try:
        driver.execute_script("localStorage.setItem('shoal-token', arguments[0])", token)
        press(driver, "Reconnect")
        eventually("she is refused", lambda: "exec" in text(driver, ".terminal [role=status]"))
    finally:
        cluster.playground.run("host1", ["shoal", "user", "rm", "vera"])
