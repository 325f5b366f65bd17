"""One user reads a million log lines, plans 2,000 services and sends a context of 200,000 files, all at once.

Another user lists services and starts tasks meanwhile.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from bench.cluster import IMAGE, SHOAL, Options, create, playground, remove, running, sleepers, until
from bench.report import Bar, seconds
from cluster.values.stack_label import STACK
from shoal.client.engine.requests import Engine
from tests.suite import stalls

LINES, SERVICES, FILES = 1_000_000, 2000, 200_000
HOSTS = 3
GOAL = 3.0
ALONE = 9
POLL_SECONDS = 0.02
_BARE = "The list's request alone"


def _projects(folder: Path) -> None:
    (plan := folder / "plan").mkdir()
    services = "".join(f"  s{number}: {{image: {IMAGE}, restart: always}}\n" for number in range(SERVICES))
    (plan / "compose.yml").write_text(f"name: a\nservices:\n{services}")
    for number in range(FILES):
        (files := folder / "build" / "files" / str(number // 500)).mkdir(parents=True, exist_ok=True)
        (files / str(number)).write_text(str(number))
    (folder / "build" / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY files /files\n")
    (folder / "build" / "compose.yml").write_text("name: a\nservices:\n  app: {build: .}\n")


class _Work(threading.Thread):
    """This repeats one of the first user's commands until each of them has ended once."""

    def __init__(
        self, words: Sequence[str], folder: Path, host: str, token: str, others: list["_Work"]
    ) -> None:
        super().__init__()
        self._command, self._folder, self._others = [sys.executable, "-m", "shoal", *words], folder, others
        self._environment = {**os.environ, "SHOAL_HOST": host, "SHOAL_TOKEN": token}
        self.times: list[float] = []
        self.errors: list[str] = []

    def run(self) -> None:
        while not all(each.times for each in self._others):
            begun = time.perf_counter()
            done = subprocess.run(
                self._command,
                cwd=self._folder,
                env=self._environment,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
                check=False,
            )
            self.errors += [done.stderr[-300:]] if done.returncode else []
            self.times.append(time.perf_counter() - begun)


def _sample(engine: Engine, token: str) -> tuple[float, float, float]:
    """Return the seconds of the second user's `service ls`, of a task's start, and of the bare list."""
    typed = time.perf_counter()
    subprocess.run(
        [sys.executable, "-m", "shoal", "service", "ls"],
        env={**os.environ, "SHOAL_HOST": engine.host, "SHOAL_TOKEN": token},
        stdout=subprocess.DEVNULL,
        check=True,
    )
    begun = time.perf_counter()
    engine.get("/services", status=True)
    listed = time.perf_counter()
    service = create(engine, {**sleepers("b_web", 1), "Labels": {STACK: "b"}})
    while not running(engine, service):
        time.sleep(POLL_SECONDS)
    started = time.perf_counter()
    remove(engine, service)
    return begun - typed, started - listed, listed - begun


def _terms(engine: Engine) -> set[int]:
    return {each["Term"] for each in engine.get("/shoal/cluster/health", managers=True)["Managers"]}


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "Beside a user's heaviest requests",
        f"no node is lost, no election happens, and another user waits at most {GOAL:g} times as long",
        ("the other user's", "s alone: median (least-greatest)", "s beside them"),
    )
    with ExitStack() as stack:
        _projects(folder := Path(stack.enter_context(tempfile.TemporaryDirectory())))
        reports = stack.enter_context(stalls.reported())
        place = stack.enter_context(playground(SHOAL, HOSTS, HOSTS, options.image))
        admin, host = place.engine("host1"), place.host("host1").docker_host
        users = ({"Name": name, "Role": "deployer", "Stacks": [name]} for name in "ab")
        first, second = (admin.post("/shoal/users/create", each)["Token"] for each in users)
        admin.post("/shoal/quotas/a", {"Bounds": {"Tasks": 2 * SERVICES}})
        other = Engine(host, headers={"Authorization": f"Bearer {second}"})
        writer = {**sleepers("a_log", 1, constraints=["node.hostname==host2"]), "Labels": {STACK: "a"}}
        writer["TaskTemplate"]["ContainerSpec"] |= {
            "Command": ["sh", "-c", f"seq {LINES}; sleep 1d"],
            "Args": [],
        }
        writer["TaskTemplate"]["LogDriver"] = {"Name": "json-file", "Options": {"max-size": "200m"}}
        create(admin, writer)
        tail = [sys.executable, "-m", "shoal", "-H", host, "service", "logs", "--tail=1", "a_log"]
        until("the log is written", lambda: str(LINES) in subprocess.getoutput(" ".join(tail)), 300)
        alone = [_sample(other, second) for _ in range(ALONE + 1)][1:]
        terms, versions = _terms(admin), {each["ID"]: each["Status"] for each in admin.get("/nodes")}
        begun, works = int(time.time()), list[_Work]()
        for words, project in (
            (("service", "logs", "--raw", "a_log"), folder),
            (("deploy", "--dry-run", "--take-over", "--resolve-image=never"), folder / "plan"),
            (("deploy", "--dry-run", "--take-over", "--resolve-image=never"), folder / "build"),
        ):
            works.append(_Work(words, project, host, first, works))
        for each in works:
            each.start()
        beside = []
        while any(each.is_alive() for each in works):
            beside.append(_sample(other, second))
        lost = _lost_nodes(admin, begun) or versions != {
            each["ID"]: each["Status"] for each in admin.get("/nodes")
        }
        bar.check(not lost, "a node was lost" if lost else "no node was lost")
        bar.check(terms == (now := _terms(admin)), f"the term was {terms}, and is {now}")
        held = stalls.read(reports)
    for at, what in enumerate(("service ls", "task start", _BARE)):
        usual, crowded = ([each[at] for each in samples] for samples in (alone, beside))
        bar.rows.append((what, seconds(usual), seconds(crowded)))
        ratio = statistics.median(crowded) / statistics.median(usual)
        if what == _BARE:
            bar.notes.append(
                f"{what}: {ratio:.2f} times as long, {1000 * statistics.median(crowded):.0f} ms."
            )
        else:
            bar.check(ratio <= GOAL, f"{what}: {ratio:.2f} times as long")
    for what, work in zip(("log", "plan", "build"), works, strict=True):
        bar.check(not work.errors, f"the {what} took {seconds(work.times)} s {' '.join(work.errors[:1])}")
    bar.check(not held, f"{len(held)} places held a loop for over 100 ms")
    bar.notes += map(str, held)
    return bar


def _lost_nodes(engine: Engine, since: int) -> bool:
    """A node that goes down and returns makes events."""
    query = {"since": since, "until": int(time.time()), "filters": '{"type": ["node"]}'}
    with engine.stream("GET", "/events", query=query) as response:
        return b'"down"' in response.read()
