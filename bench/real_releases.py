"""Releases of real applications, by `shoal deploy` and by `docker compose up -d` on dockerd."""

import json
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from bench.cluster import SHOAL, Options, playground, until
from bench.peer import Daemon
from bench.report import Bar, seconds
from cluster.errors import Unavailable
from shoal.tools.playground.layout import CLIENT
from tests.apps.real import visitor
from tests.apps.real.application import Application, Edit
from tests.apps.real.applications import Django, SQLite
from tests.apps.real.images import PYTHON
from tests.apps.real.project import DEPLOY, Project
from tests.apps.real.visitor import Answer, Request
from tests.support.cluster import Cluster
from tests.support.haproxy import daemon_with_haproxy

ROUNDS = 3
RATE = 10
"""Requests a second, by each way."""
ALLOWANCE_SECONDS = 1.0
TAIL_SECONDS = 0.5
"""The visitors go on for so long after the site is back."""
COMPOSE = Path(sys.prefix) / "tools/compose/bin/docker-compose"
PUBLISHED_PORT, SERVER_PORT = 8080, 8000
ROUTE, PORT, NAME = "route", "port", "name"


class Subject(NamedTuple):
    """An application, with what the benchmark adds to its Compose file."""

    title: str
    application: Application
    front: str
    """The service that has the route, and gets a published port."""
    front_port: int
    released: tuple[str, ...]
    """The services that are built from the project."""

    @property
    def image(self) -> str:
        return f"{self.application.name}:bench"

    def override(self, release: int, *, is_shoal: bool) -> Edit:
        """Return the second Compose file. A release changes a variable, so that no build takes the CPU."""
        services = {
            name: {"build": "RESET", "image": self.image, "environment": {"RELEASE": str(release)}}
            for name in self.released
        }
        services.setdefault(self.front, {})["ports"] = [f"{PUBLISHED_PORT}:{self.front_port}"]
        services["neighbour"] = {
            "image": PYTHON.reference,
            "command": "sleep infinity",
            "stop_signal": "SIGKILL",
        }
        file = {"services": services}
        if not is_shoal:
            # nginx looks its server up once, and dockerd may give a recreated container another address.
            file["networks"] = {"default": {"ipam": {"config": [{"subnet": "172.29.0.0/24"}]}}}
            services[self.application.server]["networks"] = {"default": {"ipv4_address": "172.29.0.200"}}
        text = json.dumps(file).replace('"RESET"', "!reset null")
        return Edit("compose.override.yml", "", text)


SUBJECTS = (
    Subject("Django", Django(), "nginx", 80, ("web", "worker")),
    Subject("SQLite", SQLite(), "app", SERVER_PORT, ("app",)),
)
Rounds = dict[str, list[list[Answer]]]
"""The answers during each release, by the way that the requests took."""


def longest_wait(answers: list[Answer]) -> float:
    """Return the seconds of the slowest request."""
    return max(answer.seconds for answer in answers)


def outage(answers: list[Answer]) -> float:
    """Return the longest time between two good answers, less the usual time between two requests."""
    good = sorted(answer.sent + answer.seconds for answer in answers if answer.status == 200)
    return max(later - earlier for earlier, later in pairwise(good)) - 1 / RATE


def failed(releases: list[list[Answer]]) -> list[Answer]:
    """Return the failed requests."""
    return [answer for answers in releases for answer in answers if answer.status != 200]


def visitor_command(project: Project, way: str) -> list[str]:
    """Return the command that sends requests from outside, or by name from a container of the project."""
    place = project.cluster.playground
    address = {
        ROUTE: project.addresses[0],
        PORT: f"{project.addresses[0]}:{PUBLISHED_PORT}",
        NAME: f"{project.application.server}:{SERVER_PORT}",
    }[way]
    arguments = ["-c", Path(visitor.__file__).read_text(), address, project.host_name, str(RATE)]
    if way != NAME:
        return place.command(CLIENT, [sys.executable, *arguments])
    (neighbour,) = project.cluster.client().api.containers(filters={"name": "neighbour"})
    docker = ["docker", "--host", place.host("host1").docker_host]
    return [*docker, "exec", "--interactive", neighbour["Id"], "python3", *arguments]


@contextmanager
def visited(project: Project, way: str, rounds: Rounds) -> Iterator[None]:
    """Send requests while the block runs, and add their answers to the rounds."""
    command = visitor_command(project, way)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline(), f"the visitor by {way} has not started"
        yield
        output, _ = process.communicate()
    rounds[way].append([Answer(*each) for each in json.loads(output)])


def measure(subject: Subject, daemon: Daemon, count: int) -> Rounds:
    """Deploy the application on one new host, and release it so many times."""
    is_shoal = daemon.name == SHOAL.name
    command = DEPLOY if is_shoal else f"{COMPOSE} up -d --pull never"
    ways = (ROUTE, PORT, NAME) if is_shoal else (PORT, NAME)
    archives = [image.archive() for image in subject.application.first_images]
    rounds: Rounds = defaultdict(list)
    with playground(daemon, 1, int(is_shoal), *archives) as place, closing(Cluster(place)) as cluster:
        project = Project(subject.application, cluster, place.layout.directory.with_name("project"))

        def release(number: int) -> None:
            subject.override(number, is_shoal=is_shoal).apply(project.folder)
            project.run(command)
            address = f"{project.addresses[0]}:{PUBLISHED_PORT}"
            until("the site answers", lambda: project.ask(Request(), address).status == 200)
            time.sleep(TAIL_SECONDS)

        if is_shoal:
            place.engine("host1").post("/shoal/ingress/update", {"Enabled": True})
        project.check_out()
        cluster.client().images.build(path=str(project.folder), tag=subject.image, rm=True)
        release(0)
        for number in range(1, count + 1):
            with ExitStack() as visitors:
                for way in ways:
                    visitors.enter_context(visited(project, way, rounds))
                release(number)
    return rounds


def report(bar: Bar, subject: Subject, shoal: Rounds, compose: Rounds) -> None:
    """Add an application's figures and verdicts."""
    for tool, rounds in (("shoal deploy", shoal), ("docker compose up -d", compose)):
        for way, releases in sorted(rounds.items(), reverse=True):
            share = f"{len(failed(releases))} of {sum(map(len, releases))}"
            waits, outages = list(map(longest_wait, releases)), list(map(outage, releases))
            bar.rows.append((subject.title, tool, way, share, seconds(waits), seconds(outages)))
    failures = [answer for releases in shoal.values() for answer in failed(releases)]
    example = f", such as {failures[0].status} {failures[0].text[:100]!r}" if failures else ""
    bar.check(not failures, f"{subject.title}: {len(failures)} requests failed under Shoal{example}")
    wait = {way: max(map(longest_wait, releases)) for way, releases in shoal.items()}
    compose_outage = max(map(outage, compose[PORT]))
    bar.check(
        wait[ROUTE] <= compose_outage + ALLOWANCE_SECONDS,
        f"{subject.title}: the longest wait by the route was {wait[ROUTE]:.1f} s, "
        f"and Compose's longest outage {compose_outage:.1f} s",
    )
    bar.notes.append(
        f"{subject.title}, the longest wait beside the route's: "
        f"{wait[PORT] - wait[ROUTE]:+.1f} s by port, {wait[NAME] - wait[ROUTE]:+.1f} s by name."
    )


def run(options: Options) -> Bar:
    """Measure."""
    if options.peer is None or not COMPOSE.exists():
        raise Unavailable(f"this bar needs dockerd, and {COMPOSE}, which setup/tests fetches")
    bar = Bar(
        "Releases of real applications",
        f"no failed request; by a route, no wait longer than Compose's outage plus {ALLOWANCE_SECONDS:.0f} s",
        ("application", "released by", "asked by", "failed", "longest wait, s", "time without an answer, s"),
    )
    count = options.rounds(ROUNDS)
    with daemon_with_haproxy() as command:
        for subject in SUBJECTS:
            shoal = measure(subject, replace(SHOAL, command=command), count)
            report(bar, subject, shoal, measure(subject, options.peer, count))
    bar.notes.append(
        f"{count} releases on one host; times are the median and the range. {RATE} requests a second by each "
        f"way, on new connections; a client waits {visitor.PATIENCE_SECONDS:.0f} s and does not retry. "
        "Django's route and port lead to its nginx, which asks gunicorn by name."
    )
    return bar
