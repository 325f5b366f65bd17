"""The demo starts a cluster, runs and scales a web service, kills the leader, and measures each step."""

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from cluster.children import python
from shoal.client.engine.requests import Engine
from shoal.tools.demo import packages, python_image, registry, web_image
from shoal.tools.demo.load import DELAYED_SECONDS
from shoal.tools.demo.loading import load
from shoal.tools.demo.waiting import StepFailed, check, wait
from shoal.tools.playground.boxes import default_daemon
from shoal.tools.playground.layout import CLIENT, USUAL_DIRECTORY, Host, Settings
from shoal.tools.playground.playground import Playground

HOSTS = 3
PORT = 8080
IMAGE = f"{registry.ADDRESS}/demo/web:1"
MADE_BY = "demo"
"""This marker tells the next demo that it may take the cluster down."""
FAILED_TASKS = 4
"""The demo gives up after this many tasks have ended by themselves."""
_REQUESTS = 8
_MAX_REQUESTS = 25.0
_CLIENT_TIMEOUT_SECONDS = 30
"""A shorter timeout would count requests as failed that a browser still gets an answer to."""


class Demo:
    """A demo runs the steps in order; its `figures` become the table at the end."""

    def __init__(self, directory: Path, cache: Path, console: Console) -> None:
        self._playground = Playground(directory)
        self._cache = cache
        self._console = console
        self._figures: list[tuple[str, str]] = []
        self._service = ""
        self._patience = 0.0
        self._request_seconds = 0.0

    def run(self) -> None:
        """Run all steps of the demo.

        Raises:
            ShoalError: a step was not true, or could not be done.
        """
        begun = time.monotonic()
        self._start()
        if packages.available():
            self._push()
        else:
            self._load()
        self._create()
        self._scale()
        self._fetch()
        self._kill_the_leader()
        self._figures.append(("the whole demo", f"{time.monotonic() - begun:.1f} s"))
        self._close()

    def reason(self) -> str:
        """Return the output of `shoal service explain` and the tasks' logs; empty if there is no service."""
        if not self._service:
            return ""
        host = next((state.host for state in self._playground.states() if state.state == "running"), None)
        if host is None:
            return ""
        said = []
        for arguments in (["explain"], ["logs", "--tail", "5"]):
            command = python("shoal.cli.main", "service", *arguments, "web")
            environment = os.environ | {"DOCKER_HOST": host.docker_host}
            with contextlib.suppress(subprocess.TimeoutExpired):
                done = subprocess.run(
                    command, env=environment, capture_output=True, text=True, timeout=60, check=False
                )
                said += [done.stdout.strip(), done.stderr.strip()]
        return "\n".join(filter(None, said))

    # --- steps --------------------------------------------------------------------------------------------

    def _start(self) -> None:
        seconds = self._timed(
            f"Starting {HOSTS} hosts, all of them managers",
            lambda: self._playground.up(
                Settings(hosts=HOSTS, managers=HOSTS, daemon=default_daemon(), made_by=MADE_BY)
            ),
        )
        self._patience = 30 + 3 * seconds  # as slow as the machine is
        nodes = self._engine().get("/nodes")
        check(len(nodes) == HOSTS, f"{HOSTS} nodes in the cluster, not {len(nodes)}")
        self._figures.append((f"{HOSTS} hosts up and one cluster", f"{seconds:.1f} s"))

    def _push(self) -> None:
        def work() -> None:
            registry.start(self._playground, self._cache)
            with tempfile.TemporaryDirectory() as scratch:
                archive = Path(scratch) / "web.tar"
                web_image.build(archive, IMAGE, self._cache)
                self._push_from_client(archive)

        seconds = self._timed("Starting a registry, building a web image from packages, pushing it", work)
        self._figures.append(("registry up, image built and pushed", f"{seconds:.1f} s"))

    def _load(self) -> None:
        def work() -> None:
            with tempfile.TemporaryDirectory() as scratch:
                archive = Path(scratch) / "web.tar"
                python_image.build(archive, IMAGE)
                for host in self._playground.hosts():
                    load(self._playground.engine(host.name), archive)

        seconds = self._timed(
            "Building a web image from this machine's Python, loading it on every host", work
        )
        self._figures.append(("image built and loaded", f"{seconds:.1f} s"))

    def _push_from_client(self, archive: Path) -> None:
        target = self._playground.layout.home(CLIENT) / "web.tar"
        shutil.copy(archive, target)
        run = self._playground.run(CLIENT, python("shoal.tools.demo.push", str(target), IMAGE))
        target.unlink()
        check(run.returncode == 0, f"pushing the image: {run.stderr.strip()}")

    def _create(self) -> None:
        engine = self._engine()
        engine.post("/networks/create", {"Name": "shop", "Driver": "overlay"})
        spec = {
            "Name": "web",
            "TaskTemplate": {
                "ContainerSpec": {"Image": IMAGE, "StopGracePeriod": 5_000_000_000},
                "RestartPolicy": {"Condition": "any", "Delay": 1_000_000_000},
                "Networks": [{"Target": "shop"}],
            },
            "Mode": {"Replicated": {"Replicas": 3}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": PORT, "Protocol": "tcp"}]},
        }
        self._service = engine.post("/services/create", spec)["ID"]
        seconds = self._timed(
            f"Creating service web: 3 replicas on overlay network shop, port {PORT} published",
            lambda: self._wait_running(3),
        )
        self._figures.append(("create to 3 running, image pulled on every host", f"{seconds:.1f} s"))

    def _scale(self) -> None:
        engine = self._engine()
        service = engine.get(f"/services/{self._service}")
        service["Spec"]["Mode"]["Replicated"]["Replicas"] = 12
        path = f"/services/{self._service}/update"
        engine.post(path, service["Spec"], version=service["Version"]["Index"])
        seconds = self._timed(
            "Scaling web from 3 to 12",
            lambda: self._wait_running(12),
        )
        self._figures.append(("scale 3 → 12", f"{seconds:.1f} s"))

    def _fetch(self) -> None:
        self._print("[bold]Fetching the page through every host, from outside the cluster[/bold]")
        answered: Counter[str] = Counter()
        hosts = self._playground.hosts()  # a task runs a moment before its server listens
        wait("every host answers", lambda: self._all_answer(hosts), self._patience)
        for host in hosts:
            names = self._get(host, self._patience / 4)
            answered.update(names)
            self._print(f"  http://{host.address}:{PORT}  answered by {', '.join(names[:4])}, …")

        def spread() -> bool:
            """A task gets no connections for its first second while others serve."""
            for host in hosts if len(answered) < 6 else ():
                answered.update(self._get(host, self._patience / 4))
            return len(answered) >= 6

        wait("requests are spread over the tasks", spread, self._patience)
        self._figures.append((f"tasks that answered {answered.total()} requests", str(len(answered))))

    def _kill_the_leader(self) -> None:
        leader = self._leader()
        survivors = [host for host in self._playground.hosts() if host.name != leader.name]
        load = self._start_load(survivors)
        time.sleep(1)
        self._print(f"[bold]Cutting the power of {leader.name}, which has the leading manager[/bold]")
        self._playground.kill(leader.name)
        begun = time.monotonic()
        engine = self._playground.engine(survivors[0].name)
        write = wait("a write succeeds again", lambda: self._write(engine), self._patience)
        elected = self._leader(survivors)
        self._print(f"  {elected.name} leads now; writes succeed again after {write:.2f} s")
        self._wait_running(12, engine, but=leader.name)
        moved = time.monotonic() - begun
        self._print(f"  the tasks of {leader.name} run on other hosts after {moved:.1f} s")
        wait("requests are answered by both hosts", lambda: self._all_answer(survivors), self._patience)
        result = self._end_load(load)
        answers = sum(stream["answers"] for stream in result.values())
        failures = sorted(failure for stream in result.values() for failure in stream["failures"])
        delayed = sum(stream["delayed"] for stream in result.values())
        longest_wait = max(stream["slowest_ms"] for stream in result.values()) / 1000
        self._print(
            f"  requests to the two surviving hosts: {answers - delayed} answered at once, "
            f"{delayed} answered after a delay, {len(failures)} failed"
        )
        check(answers > len(failures), "most requests to the surviving hosts are answered")
        self._figures += [
            ("leader's host loses power → writes succeed", f"{write:.2f} s"),
            ("… → all 12 replicas run again", f"{moved:.1f} s"),
            ("requests answered at once during the failover", str(answers - delayed)),
            (f"requests delayed by {DELAYED_SECONDS:.0f} s or more, then answered", str(delayed)),
            (f"requests failed (error, or no answer in {_CLIENT_TIMEOUT_SECONDS} s)", str(len(failures))),
            ("longest wait of a request", f"{longest_wait:.1f} s"),
        ]
        self._timed(f"Turning {leader.name} on again", lambda: self._turn_on(leader, engine))

    def _turn_on(self, host: Host, engine: Engine) -> None:
        """Whoever goes on from here has all hosts, and may lose one."""
        self._playground.start(host.name)
        wait(f"{host.name} is back", lambda: self._all_take_part(engine), self._patience)

    def _all_take_part(self, engine: Engine) -> bool:
        return all(
            node["Status"]["State"] == "ready" and node["ManagerStatus"]["Reachability"] == "reachable"
            for node in engine.get("/nodes")
        )

    def _close(self) -> None:
        table = Table(title="What was measured", title_justify="left", show_header=False)
        for name, value in self._figures:
            table.add_row(name, value)
        self._console.print(table)
        option = ""
        if self._playground.layout.directory != USUAL_DIRECTORY:  # sudo drops SHOAL_PLAYGROUND_DIR
            option = f" --dir {shlex.quote(str(self._playground.layout.directory))}"
        program = Path(sys.executable).with_name("shoal")
        self._print("The cluster is up. Try:")
        self._print(f'  eval "$({program} playground env{option} host2)"')
        self._print(f"  {program} service ps web")
        self._print(f"  {program} service scale web=20")
        self._print("docs/how-to/playground.md has more to try. Take the cluster down with:")
        self._print(f"  sudo {program} playground down{option}")

    # --- parts --------------------------------------------------------------------------------------------

    def _engine(self) -> Engine:
        return self._playground.engine("host1")

    def _print(self, line: str) -> None:
        self._console.print(line, soft_wrap=True)

    def _timed(self, title: str, work: Callable[[], Any]) -> float:
        begun = time.monotonic()
        if self._console.is_terminal:
            with self._console.status(title):
                work()
            seconds = time.monotonic() - begun
            self._print(f"[bold]{title}[/bold]: {seconds:.1f} s")
        else:
            self._print(f"{title} …")
            work()
            seconds = time.monotonic() - begun
            self._print(f"  {seconds:.1f} s")
        return seconds

    def _wait_running(self, wanted: int, engine: Engine | None = None, but: str = "") -> float:
        """Seconds until so many of the service's tasks run, none of them on the node named `but`."""
        asked = engine or self._engine()
        what = f"{wanted} replicas run"

        def look() -> object:
            away = {node["ID"] for node in asked.get("/nodes") if node["Description"]["Hostname"] == but}
            tasks = asked.get("/tasks", filters={"service": [self._service]})
            here = [task for task in tasks if task.get("NodeID") not in away]
            states = Counter(task["Status"]["State"] for task in here)
            check(states["failed"] + states["rejected"] < FAILED_TASKS, f"{what}: they end by themselves")
            running = [t for t in here if (t["Status"]["State"], t["DesiredState"]) == ("running", "running")]
            return len(running) == wanted or states

        return wait(what, look, self._patience)

    def _leader(self, hosts: list[Host] | None = None) -> Host:
        hosts = hosts or self._playground.hosts()
        nodes = self._playground.engine(hosts[0].name).get("/nodes")
        names = [n["Description"]["Hostname"] for n in nodes if (n.get("ManagerStatus") or {}).get("Leader")]
        check(len(names) == 1, f"exactly one manager leads, not {names}")
        return self._playground.host(names[0])

    def _write(self, engine: Engine) -> bool:
        name = f"probe-{time.monotonic_ns()}"
        made = engine.post("/configs/create", {"Name": name, "Data": "cHJvYmU="})
        engine.delete(f"/configs/{made['ID']}")
        return True

    def _get(self, host: Host, seconds: float) -> list[str]:
        """Which tasks answer at the host's port: one connection after the other, each within `seconds`."""
        url = f"http://{host.address}:{PORT}/"
        ask = f"curl -fsS -m {seconds:.0f} -w '%{{time_total}}\\n' {url} || exit 1; "
        run = self._playground.run(CLIENT, ["sh", "-c", ask * _REQUESTS], timeout=60 + _REQUESTS * seconds)
        check(run.returncode == 0, f"{url} answers: {run.stderr.strip()}")
        lines = run.stdout.splitlines()  # in turn what a task says, which begins with its name, and the time
        self._request_seconds = sorted(map(float, lines[1::2]))[_REQUESTS // 2]
        return [line.split(" ")[0] for line in lines[::2]]

    def _all_answer(self, hosts: Sequence[Host]) -> bool:
        seconds = max(1.0, 20 * self._request_seconds or self._patience / 4)
        try:
            return all(self._get(host, seconds) for host in hosts)
        except StepFailed:
            return False  # a connection was led to a task that is no more

    def _start_load(self, hosts: list[Host]) -> "subprocess.Popen[str]":
        urls = [f"http://{host.address}:{PORT}/" for host in hosts]
        rate = min(_MAX_REQUESTS, 0.1 / self._request_seconds)  # what a slow machine bears
        process = self._playground.popen(
            CLIENT,
            python(
                "shoal.tools.demo.load", f"--rate={rate:.1f}", f"--timeout={_CLIENT_TIMEOUT_SECONDS}", *urls
            ),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert process.stdout is not None
        process.stdout.readline()
        return process

    @staticmethod
    def _end_load(process: "subprocess.Popen[str]") -> dict[str, Any]:
        output, _ = process.communicate(timeout=300)
        result: dict[str, Any] = json.loads(output)
        return result
