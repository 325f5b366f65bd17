"""Take the manual's screenshots on a playground, during a canary deployment: `sudo make screenshots`."""

import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import chdir
from html import escape
from pathlib import Path

from selenium.webdriver.common.by import By

from shoal.commands.top.screen import Choice, Line, Style, draw
from shoal.tools.demo import web_image
from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.playground.layout import CLIENT
from tests.support.browser import at_loopback, browser
from tests.support.cluster import Cluster, eventually, playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.shoal_command import shoal

HERE = Path(__file__).resolve().parent
COLUMNS, ROWS = 108, 16
CELL_WIDTH, CELL_HEIGHT, MARGIN = 8.4, 20, 16
STYLES = {
    Style.PLAIN: 'fill="#e6edf3"',
    Style.HEAD: 'fill="#fff" font-weight="bold"',
    Style.BAD: 'fill="#ff7b72"',
    Style.CHOSEN: 'fill="#161b22"',
    Style.FAINT: 'fill="#9198a1"',
}
WARM_UP_SECONDS = 8
"""Usage is the difference of two samples, so the load runs for a while before a picture is taken."""


def load_images(cluster: Cluster) -> None:
    """Load the stack's images on every host."""
    with tempfile.TemporaryDirectory() as folder:
        nginx = Path(folder, "nginx.tar")
        web_image.build(nginx, "shop/web:1.4", DEFAULT_CACHE)
        for archive in (POSTGRES.archive(), REDIS.archive(), PYTHON.archive(), nginx):
            cluster.load(archive)
    for host in cluster.hosts:
        for name in ("shop/web:1.5", "shop/api:2.1"):
            cluster.docker("tag", "shop/web:1.4", name, host=host)


def start_canary(cluster: Cluster) -> None:
    """Deploy the stack, then a new version of `web`, and wait until its canary runs."""
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", str(HERE / "screenshots.yml"), "shop")
    os.environ["DB_PASSWORD"] = secrets.token_hex()
    shoal(cluster, *deploy, "--wait")
    os.environ["WEB_VERSION"] = "1.5"
    shoal(cluster, *deploy, "--detach")

    def runs() -> bool:
        tasks = cluster.tasks_in("shop_web", "running")
        return any(task["Spec"]["ContainerSpec"]["Image"].endswith(":1.5") for task in tasks)

    eventually("the canary runs", runs)


def terminal_svg(lines: list[Line]) -> str:
    """Return a picture of a terminal that shows the lines."""
    width, height = round(COLUMNS * CELL_WIDTH) + 2 * MARGIN, len(lines) * CELL_HEIGHT + 2 * MARGIN
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}"'
        ' font-family="Menlo, Consolas, DejaVu Sans Mono, monospace" font-size="14" role="img">',
        "<title>shoal top during a canary deployment</title>",
        f'<rect x=".5" y=".5" width="{width - 1}" height="{height - 1}" rx="8"'
        ' fill="#161b22" stroke="#59636e"/>',
    ]
    for row, line in enumerate(lines):
        top, length = MARGIN + row * CELL_HEIGHT, round(len(line.text) * CELL_WIDTH)
        if line.style is Style.CHOSEN:
            parts.append(
                f'<rect x="{MARGIN}" y="{top}" width="{length}" height="{CELL_HEIGHT}" fill="#e6edf3"/>'
            )
        if text := escape(line.text).replace(" ", "\N{NO-BREAK SPACE}"):
            place = f'x="{MARGIN}" y="{top + 15}" textLength="{length}"'
            parts.append(f"<text {place} {STYLES[line.style]}>{text}</text>")
    return "\n".join([*parts, "</svg>\n"])


def take_screenshots(cluster: Cluster) -> None:
    """Write top.svg with the lines that `shoal top` draws, and web-page.png with a second stack."""
    with at_loopback(cluster.playground.host("host1").socket) as port, browser() as driver:
        size = {"width": 1280, "height": 660, "deviceScaleFactor": 1.5, "mobile": False}
        driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        driver.get(f"http://127.0.0.1:{port}/ui/#/services")
        eventually("the page lists the services", lambda: driver.find_elements(By.LINK_TEXT, "shop_web"))
        eventually("the autoscaler has measured", lambda: "not known yet" not in driver.page_source, 120)
        time.sleep(WARM_UP_SECONDS)
        overview = cluster.playground.engine("host1").get("/shoal/overview")
        deploy_application(cluster)
        driver.get(f"http://127.0.0.1:{port}/ui/")
        cpu = "return document.querySelector('figure small')?.textContent ?? ''"
        eventually("the graph of CPU has data", lambda: "peak " in driver.execute_script(cpu), 240)
        time.sleep(WARM_UP_SECONDS)
        driver.save_screenshot(HERE / "web-page.png")
    (HERE / "top.svg").write_text(terminal_svg(draw(overview, Choice(), COLUMNS, ROWS)))


def deploy_application(cluster: Cluster) -> None:
    """Deploy three commits of a project with a migration, a worker and a volume, and visit it."""
    shoal(cluster, "ingress", "enable")
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        git = ("git", "-c", "user.name=Shoal", "-c", "user.email=shoal@example.org")
        subprocess.run([*git, "init", "-q"], check=True)
        shutil.copy(HERE / "application.yml", "compose.yml")
        subprocess.run([*git, "add", "."], check=True)
        for number, subject in enumerate(("Keep notes", "Send reminders", "Add tags to notes"), 1):
            subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", subject], check=True)
            os.environ["RELEASE"] = str(number)
            shoal(cluster, "deploy", "-p", "notes", "--yes", "--resolve-image=never")
    for _ in range(3):
        cluster.from_client("curl", "-H", "Host: notes.example.org", f"http://{cluster.address('host1')}/")


def take_application(cluster: Cluster) -> None:
    """Write application.png."""
    with at_loopback(cluster.playground.host("host1").socket) as port, browser() as driver:
        size = {"width": 1280, "height": 1900, "deviceScaleFactor": 1, "mobile": False}
        driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        driver.get(f"http://127.0.0.1:{port}/ui/#/stack/notes")
        eventually("the logs are there", lambda: "sent the reminders" in driver.page_source)
        time.sleep(WARM_UP_SECONDS)
        driver.save_screenshot(HERE / "application.png")


def main() -> None:
    """Start a playground, send requests to its stack, and take the screenshots."""
    with (
        daemon_with_haproxy() as daemon,
        playground(managers=3, daemon=daemon, daemon_args=("--web-page",)) as cluster,
    ):
        load_images(cluster)
        start_canary(cluster)
        urls = [f"http://{cluster.address('host1')}:{port}/" for port in (8080, 8081)]
        load = [sys.executable, "-m", "shoal.tools.demo.load", "--rate=150", *urls]
        # The load generator ends when its standard input is closed.
        with cluster.playground.popen(CLIENT, load, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL):
            take_screenshots(cluster)
        take_application(cluster)


if __name__ == "__main__":
    main()
