"""Releases of a Compose file that knows no option of Shoal, by `shoal deploy` on three hosts, under load."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.cluster import SHOAL, Options, playground, running, until, wait_running
from bench.report import Bar, seconds
from bench.web import PORT, failures, under_load, update, urls
from shoal.tools.demo import registry
from shoal.tools.demo.base_images import PYTHON, REDIS
from shoal.tools.demo.main import DEFAULT_CACHE
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground
from tests.support.registries import push

HOSTS = 3
RATE = 50.0
"""Requests a second in all, each on a new connection."""
GOOD = 10
CHANGES = 3
GOAL_SECONDS = 5.0
WEB = "site_web"
DATABASE = f"{registry.ADDRESS}/redis"

DOCKERFILE = f"""\
FROM {PYTHON.reference}
COPY app.py /app.py
CMD ["python3", "/app.py"]
"""
COMPOSE = f"""\
services:
  db:
    image: {DATABASE}:{{tag}}
    volumes: [data:/data]
  web:
    build: .
    ports: ["{PORT}:8000"]
{{more}}volumes:
  data:
"""
MIGRATION = """\
    depends_on:
      migrate: {condition: service_completed_successfully}
  migrate:
    build: .
    command: [python3, -c, "raise SystemExit('no such column')"]
"""
CHECK = """\
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8000/health"]
      interval: 2s
"""
PROGRAM = """\
import os, signal, socket, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.create_connection(("db", 6379)) as db:
            db.sendall(b"INCR visits\\r\\n")
            visits = int(db.recv(99)[1:])
        self.send_response(200 if self.path == "/" else 404)
        self.end_headers()
        self.wfile.write(b"{version} %d" % visits)

signal.signal(signal.SIGTERM, lambda *_: os._exit(143))  # as any process but a container's first
{start}
ThreadingHTTPServer(("{address}", 8000), Page).serve_forever()
"""


@dataclass(frozen=True)
class Release:
    """A release differs from a good one in these parts of its files."""

    title: str = "good"
    start: str = "time.sleep(1)"
    address: str = ""
    tag: str = REDIS.tag
    more: str = ""


BAD = (
    Release("crashes at once", start="raise SystemExit(1)"),
    Release("listens on loopback only", address="127.0.0.1"),
    Release("never listens", start="time.sleep(3600)"),
    Release("missing tag", tag="none"),
    Release("failed migration", more=MIGRATION),
    Release("failed check", more=CHECK),
)


@dataclass(frozen=True)
class Site:
    """A site is a project's folder, and the cluster to which it is deployed."""

    place: Playground
    folder: Path

    def start(self, version: str, release: Release) -> "subprocess.Popen[str]":
        """Write a release's files, and start `shoal deploy`."""
        program = PROGRAM.format(version=version, start=release.start, address=release.address)
        (self.folder / "app.py").write_text(program)
        (self.folder / "compose.yaml").write_text(COMPOSE.format(tag=release.tag, more=release.more))
        host, root = self.place.host("host1").docker_host, Path(__file__).parents[1]
        return subprocess.Popen(
            [sys.executable, "-m", "shoal.cli.main", "deploy", "--yes"],
            cwd=self.folder,
            env=os.environ | {"SHOAL_HOST": host, "PYTHONPATH": str(root)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def deploy(self, version: str, release: Release) -> int:
        """Deploy a release, print the command's output, and return its exit code."""
        with self.start(version, release) as command:
            print(f"-- {version}: {release.title}\n{command.communicate()[0]}", flush=True)
        return command.returncode

    def serves(self, version: str) -> bool:
        """Return whether the published port of each host answers with this version."""
        through = [f"http://{host.address}:{PORT}/" for host in self.place.hosts()]
        answers = self.place.run(CLIENT, ["curl", "-fsS", "-m", "2", "-w", "\\n", *through]).stdout
        return [line.partition(" ")[0] for line in answers.splitlines()] == [version] * HOSTS


@contextmanager
def deployed(first: Release) -> Iterator[tuple[Site, list[str]]]:
    """Yield a site that runs its first release, and the published port's URL at each host."""
    with (
        tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch,
        playground(SHOAL, HOSTS, HOSTS, PYTHON.archive()) as place,
    ):
        registry.start(place, DEFAULT_CACHE)
        push(place, REDIS.archive(), f"{DATABASE}:{REDIS.tag}")
        site = Site(place, Path(scratch, "site"))
        site.folder.mkdir()
        (site.folder / "Dockerfile").write_text(DOCKERFILE)
        assert site.deploy("v0", first) == 0, "the first deployment has failed"
        yield site, list(urls(place).values())


def run(options: Options) -> Bar:
    """Measure good and bad releases."""
    good = options.rounds(GOOD)
    releases = [each for number in range(good) for each in (Release(), *BAD[number::good])]
    bar = Bar(
        "Good and bad releases, by shoal deploy",
        f"no failed request at {RATE:.0f} a second; a bad release fails, and the last good one serves",
        ("release", "exit code", "seconds", "then served", "answered", "failed"),
    )
    ends: list[tuple[int, float]] = []
    last_good, wrong, answers, losses = "v0", [], 0, 0
    with deployed(Release()) as (site, through):

        def work(version: str, release: Release) -> None:
            begun = time.monotonic()
            ends.append((site.deploy(version, release), time.monotonic() - begun))
            time.sleep(1)

        for number, release in enumerate(releases, 1):
            version = f"v{number}"
            result = under_load(site.place, through, RATE / HOSTS, partial(work, version, release))
            (code, took), (answered, failed, causes) = ends[-1], failures(result)
            last_good = last_good if release in BAD else version
            serves = site.serves(last_good)
            if not serves or bool(code) != (release in BAD):
                wrong.append(version)
            answers, losses = answers + answered, losses + failed
            figures = (
                code,
                f"{took:.1f}",
                last_good if serves else "another",
                answered,
                f"{failed} {causes}",
            )
            bar.rows.append((f"{version}: {release.title}", *(str(each).strip() for each in figures)))
    bar.check(losses == 0, f"{losses} of {answers + losses} requests failed")
    bar.check(not wrong, f"{len(wrong)} of {len(releases)} releases ended wrongly {' '.join(wrong)}".strip())
    bar.notes.append(
        f"From outside, a third of the requests through each of {HOSTS} hosts. Each asks the database. The "
        "server listens after a second, and ends on SIGTERM without finishing its requests."
    )
    return bar


def change(site: Site, version: str) -> tuple[float, float]:
    """Deploy a changed line. Return the seconds until only it is served, and until the command has ended."""
    engine = site.place.engine("host1")
    old = {task["ID"] for task in running(engine, WEB)}
    begun = time.monotonic()
    with site.start(version, Release(start="")) as command:

        def live() -> bool:
            now = {task["ID"] for task in running(engine, WEB)}
            return len(now) == len(old) and not now & old and site.serves(version)

        until(f"{version} is live", lambda: command.poll() is not None or live())
        took = time.monotonic() - begun
        output, _ = command.communicate()
        ended = time.monotonic() - begun
    assert command.returncode == 0, output
    assert live(), output
    return took, ended


def changed_line(options: Options) -> Bar:
    """Measure the time of one changed line."""
    bar = Bar(
        "One changed line of a program that starts at once",
        f"live on {HOSTS} hosts within {GOAL_SECONDS:.0f} s",
        ("replicas", "deployments", "seconds until live", "seconds until the command ends"),
    )
    with deployed(Release(start="")) as (site, _):
        engine = site.place.engine("host1")
        for replicas in (1, HOSTS):
            update(engine, WEB, lambda spec, n=replicas: spec["Mode"].update(Replicated={"Replicas": n}))
            wait_running(engine, WEB, replicas)
            took = [change(site, f"v{replicas}.{number}") for number in range(options.rounds(CHANGES))]
            live, ended = zip(*took, strict=True)
            slowest = max(live)
            bar.check(slowest <= GOAL_SECONDS, f"{replicas} replicas: the slowest took {slowest:.1f} s")
            bar.rows.append((str(replicas), str(len(took)), seconds(live), seconds(ended)))
    bar.notes.append(
        "From the start of the command, with the build, until no old task is wanted and each host's "
        "published port serves the new line."
    )
    return bar
