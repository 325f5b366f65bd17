"""Commands of every day, by the same docker client on dockerd and Shoal: run, exec, cp, load, a big stack.

The bar `own_client` compares the two clients as well: `shoal` on Shoal with `docker` on dockerd.
"""

import functools
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from bench.cluster import IMAGE, SHOAL, Options, create, playground, sleepers, until
from bench.report import Bar, seconds
from cluster.errors import Unavailable
from shoal.client.engine.requests import Engine

ROUNDS = 5
AT_ONCE = 20
BYTES = 256 << 20
SERVICES = 500
STACK = (f"stack deploy, {SERVICES} services", "stack rm")
RUN = ("run --rm", f"run --rm, {AT_ONCE} at once")
RUN_SHARE = 0.25
SHORT = (RUN[0], "exec", "service ls", "system df")
SAMPLES = 15
"""How often a short command is timed in a round: once would show mostly noise."""
QUIET_SECONDS, QUIET_SHARE, QUIET_TRIES = 0.25, 0.1, 40
LISTS = ("service ls, 1 service", f"service ls, {SERVICES} services")
LIST_ROUNDS = 5
LIST_FACTOR = 4


class Contender:
    """One engine, and how long it takes for each command."""

    def __init__(self, name: str, host: str, folder: Path) -> None:
        self.name = name
        self.times: dict[str, list[float]] = {}
        self._environment = {**os.environ, "DOCKER_HOST": host}
        self._folder = folder
        self._commands: dict[str, Callable[[], object]] = {
            RUN[0]: self._run,
            RUN[1]: self._run_many,
            "exec": functools.partial(self._docker, "exec", "daily", "true"),
            f"cp, {BYTES >> 20} MB in": functools.partial(self._docker, "cp", f"{folder}/big", "daily:/big"),
            "commit it": functools.partial(self._docker, "commit", "daily", "committed"),
            "save it": functools.partial(self._docker, "save", "-o", f"{folder}/saved", "committed"),
            "rmi it": functools.partial(self._docker, "rmi", "committed"),
            "load it": functools.partial(self._docker, "load", "-i", f"{folder}/saved"),
            STACK[0]: self._deploy,
            "service ls": functools.partial(self._docker, "service", "ls"),
            "system df": functools.partial(self._docker, "system", "df"),
            STACK[1]: functools.partial(self._docker, "stack", "rm", "many"),
        }

    def go(self) -> None:
        """One round. It begins when what the other engine has left to do in the background is done."""
        _wait_until_quiet()
        self._docker("run", "--detach", "--name", "daily", IMAGE, "sleep", "100000")
        for what in self._commands:
            for _ in range(SAMPLES if what in SHORT else 1):
                self.measure(what)
        self._docker("rm", "--force", "daily")
        self._docker("rmi", "committed")

    def measure(self, what: str) -> None:
        """Time one command."""
        begun = time.monotonic()
        self._commands[what]()
        self.times.setdefault(what, []).append(time.monotonic() - begun)

    def _docker(self, *words: str) -> None:
        subprocess.run(
            ["docker", *words], env=self._environment, check=True, capture_output=True, timeout=600
        )

    def _run(self) -> None:
        self._docker("run", "--rm", IMAGE, "true")

    def _run_many(self) -> None:
        with ThreadPoolExecutor(AT_ONCE) as pool:
            for done in [pool.submit(self._run) for _ in range(AT_ONCE)]:
                done.result()

    def _deploy(self) -> None:
        file = str(self._folder / "stack.yaml")
        self._docker("stack", "deploy", "--resolve-image", "never", "--detach=true", "-c", file, "many")


def _wait_until_quiet() -> None:
    """Wait until the processors neither work nor wait for the disk; on a busy machine, give up."""

    def idle_seconds() -> float:
        return int(Path("/proc/stat").read_text().split()[4]) / os.sysconf("SC_CLK_TCK")

    for _ in range(QUIET_TRIES):
        before = idle_seconds()
        time.sleep(QUIET_SECONDS)
        if idle_seconds() - before >= QUIET_SECONDS * ((os.cpu_count() or 1) - QUIET_SHARE):
            return


def _files(folder: Path) -> None:
    with (folder / "big").open("wb") as file:
        for _ in range(BYTES >> 20):
            file.write(os.urandom(1 << 20))
        os.fsync(file)  # or an engine's sync might write it
    write_stack(folder)


def write_stack(folder: Path) -> None:
    """Write the stack file that a contender with this folder deploys."""
    one = f"{{image: {IMAGE}, deploy: {{replicas: 0}}}}"
    services = "\n".join(f"  s{number}: {one}" for number in range(SERVICES))
    network = "networks: {default: {ipam: {config: [{subnet: 10.99.0.0/20}]}}}"  # an address for each
    (folder / "stack.yaml").write_text(f'version: "3.8"\nservices:\n{services}\n{network}\n')


def contest(options: Options, rounds: int) -> list[Contender]:
    """Time each command on Shoal and on the peer, in turn."""
    if not shutil.which("docker"):
        raise Unavailable("the docker command is needed")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-daily-")))
        _files(folder)
        contenders = []
        for daemon in [SHOAL, *([options.peer] if options.peer else [])]:
            place = stack.enter_context(playground(daemon, 1, 1, options.image))
            own = folder / str(len(contenders))
            own.mkdir()
            for name in ("big", "stack.yaml"):
                (own / name).hardlink_to(folder / name)
            contenders.append(Contender(daemon.name, place.host("host1").docker_host, own))
        for _ in range(rounds):
            for contender in contenders:
                contender.go()
    return contenders


def run(options: Options) -> Bar:
    """Measure."""
    goal = f"run --rm takes at most {RUN_SHARE} of dockerd's time, and only stack deploy longer than there"
    bar = Bar("Daily commands", goal, ("seconds",))
    contenders = contest(options, options.rounds(ROUNDS))
    ours, *peers = contenders
    bar.header = ("seconds: median (all)", *(each.name for each in contenders))
    bar.rows += [(what, *(seconds(each.times[what], 3) for each in contenders)) for what in ours.times]
    for what, times in ours.times.items():
        if what == STACK[0]:
            continue  # each of its requests passes the checks of two processes, so it has no goal
        mine = statistics.median(times)
        for peer in peers:
            ratio = mine / statistics.median(peer.times[what])
            bar.check(
                ratio <= (RUN_SHARE if what in RUN else 1), f"{what}: {ratio:.3f} of {peer.name}'s time"
            )
    if not peers:
        bar.check(False, "nothing to compare with: no dockerd could be had here")
    return bar


def _timed(client: list[str], host: str, *words: str) -> float:
    begun = time.monotonic()
    subprocess.run([*client, "--host", host, *words], check=True, capture_output=True, timeout=600)
    return time.monotonic() - begun


def _client_round(client: list[str], host: str, file: Path, times: dict[str, list[float]]) -> None:
    timed = functools.partial(_timed, client, host)
    deploy = ("stack", "deploy", "--resolve-image", "never", "--detach=true", "-c", str(file), "many")
    times[LISTS[0]] += [timed("service", "ls") for _ in range(LIST_ROUNDS)]
    times[STACK[0]].append(timed(*deploy))
    times[LISTS[1]] += [timed("service", "ls") for _ in range(LIST_ROUNDS)]
    times[STACK[1]].append(timed("stack", "rm", "many"))
    until("the network is gone", lambda: not Engine(host).get("/networks", filters={"name": ["many_"]}))


def own_client(options: Options) -> Bar:
    """Measure `shoal` on Shoal against `docker` on dockerd."""
    if not shutil.which("docker") or not options.peer:
        raise Unavailable("the docker command and a dockerd are needed")
    goal = f"a list takes {LIST_FACTOR} times docker's time at most, and a stack no longer than on dockerd"
    bar = Bar("The shoal command", goal, ("seconds: median (all)", "shoal", f"docker, {options.peer.name}"))
    ours, theirs = ({what: list[float]() for what in (*LISTS, *STACK)} for _ in range(2))
    shoal = [str(Path(sys.executable).with_name("shoal"))]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-daily-")))
        write_stack(folder)
        rounds = []
        for daemon, client, times in ((SHOAL, shoal, ours), (options.peer, ["docker"], theirs)):
            place = stack.enter_context(playground(daemon, 1, 1, options.image))
            create(place.engine("host1"), sleepers("one", 0))
            rounds.append((client, place.host("host1").docker_host, folder / "stack.yaml", times))
        for each in rounds * options.rounds(3):
            _client_round(*each)
    for what in ours:
        bar.rows.append((what, seconds(ours[what]), seconds(theirs[what])))
        ratio = statistics.median(ours[what]) / statistics.median(theirs[what])
        bar.check(ratio <= (LIST_FACTOR if what in LISTS else 1), f"{what}: {ratio:.2f} of docker's time")
    return bar
