"""One changed line of the tutorial's shop, from the folder to three hosts by `shoal deploy`, under load."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from bench.cluster import SHOAL, Options, playground, running, until
from bench.report import Bar, seconds
from bench.web import failures, under_load
from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground
from tests.apps.images import EXAMPLE
from tests.support.haproxy import daemon_with_haproxy

ROUNDS = 5
HOSTS = 3
RATE = 9.0
"""Requests a second in all. Each logs in to PostgreSQL anew, which takes the CPU of a small machine."""
GOAL_SECONDS = 10.0
WEB = "shop_web"
HOST_NAME = "web"
"""The load generator asks for this one."""


def deploying(place: Playground, folder: Path) -> "subprocess.Popen[bytes]":
    """Start `shoal deploy` in the folder."""
    variables = {"SHOAL_HOST": place.host("host1").docker_host, "SHOP_HOST": HOST_NAME, "SHOP_TLS": "off"}
    return subprocess.Popen(
        [sys.executable, "-m", "shoal.cli.main", "deploy", "--yes", "--resolve-image=never", "--timeout=2m"],
        cwd=folder,
        env=os.environ | variables | {"PYTHONPATH": str(Path(__file__).parents[1])},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )


def finish(command: "subprocess.Popen[bytes]") -> None:
    """Wait for a deployment. Raises AssertionError if it fails."""
    output, _ = command.communicate()
    assert command.returncode == 0, output.decode(errors="replace")


def shows(place: Playground, url: str, text: str) -> bool:
    """Return whether the front page has the text."""
    return text in place.run(CLIENT, ["curl", "-fsS", "-m", "2", "-H", f"Host: {HOST_NAME}", url]).stdout


def change(place: Playground, folder: Path, urls: list[str], heading: str) -> tuple[float, float]:
    """Deploy another heading. Return the seconds until only it is served, and until the command has ended."""
    engine, program = place.engine("host1"), folder / "shop.py"
    old = {task["ID"] for task in running(engine, WEB)}
    program.write_text((EXAMPLE / "shop.py").read_text().replace("<h1>Shop", f"<h1>{heading}"))
    begun = time.monotonic()
    with deploying(place, folder) as command:

        def replaced() -> bool:
            now = {task["ID"] for task in running(engine, WEB)}
            time.sleep(0.1)
            return (len(now) == len(old) and not now & old) or bool(command.poll())

        until("all tasks are new", replaced)
        for url in urls if not command.poll() else ():
            until(f"{url} has the heading", partial(shows, place, url, heading))
        live = time.monotonic() - begun
        finish(command)
    return live, time.monotonic() - begun


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "One changed line, by shoal deploy",
        f"live on {HOSTS} hosts within {GOAL_SECONDS:.0f} s, with no failed request",
        ("deployments", "seconds until live", "seconds until the command ends", "answered", "failed"),
    )
    archives = [image.archive() for image in (PYTHON, POSTGRES, REDIS)]
    with (
        tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch,
        daemon_with_haproxy() as daemon,
        playground(replace(SHOAL, command=daemon), HOSTS, HOSTS, *archives) as place,
    ):
        folder = Path(shutil.copytree(EXAMPLE, Path(scratch, "shop")))
        (folder / "db_password.txt").write_text("bench")
        place.engine("host1").post("/shoal/ingress/update", {"Enabled": True})
        with deploying(place, folder) as first:
            finish(first)
        urls = [f"http://{host.address}/" for host in place.hosts()]
        for url in urls:
            until(f"{url} answers", partial(shows, place, url, "Shop"))
        took: list[tuple[float, float]] = []
        rounds = range(options.rounds(ROUNDS))
        result = under_load(
            place,
            urls,
            RATE / HOSTS,
            lambda: took.extend(change(place, folder, urls, f"No. {n}") for n in rounds),
        )
    answered, failed, causes = failures(result)
    live, ended = zip(*took, strict=True)
    bar.check(max(live) <= GOAL_SECONDS, f"the slowest change was live after {max(live):.1f} s")
    bar.check(failed == 0, f"{failed} of {answered + failed} requests failed")
    bar.rows.append(
        (str(len(took)), seconds(live), seconds(ended), str(answered), f"{failed} {causes}".strip())
    )
    bar.notes.append(
        "From the start of the command, with the build and the migration, until no old task of `web` is "
        f"wanted and each host's ingress serves the new page. {RATE:.0f} requests a second, by plain HTTP."
    )
    return bar
