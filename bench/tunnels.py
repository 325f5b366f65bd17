"""How soon `shoal exec` starts beside a local `docker exec`, and what 1 GB through a tunnel costs."""

import itertools
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.cluster import IMAGE, SHOAL, Options, create, host_processes, playground, sleepers, wait_running
from bench.report import Bar, percentile, spread
from shoal.tools.playground.playground import Playground

START_GOAL, DELAY_GOAL, MAX_GROWTH = 2.0, 2.0, 32 << 20
CHUNK = bytes(1 << 20)
WRITE_PAUSE_SECONDS = 0.02
COMMAND = str(Path(sys.executable).with_name("shoal"))
_names = itertools.count()


def _timed(*command: str) -> float:
    begun = time.monotonic()
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    return time.monotonic() - begun


def _memory(pid: int) -> int:
    """Return a process's anonymous memory in bytes; 0 once it has ended."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return 0
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith("RssAnon:"))


def _children() -> list[int]:
    threads = Path(f"/proc/{os.getpid()}/task").glob("*/children")
    return [int(pid) for each in threads for pid in each.read_text().split()]


def _during(place: Playground, work: Callable[[], object]) -> tuple[float, list[float], int, int]:
    """Write through host1 while the work runs. Return its seconds, the writes' ms, the largest growth of a
    daemon or manager, and the client's largest memory."""
    found = [host_processes(place, host.name) for host in place.hosts()]
    before = {pid: _memory(pid) for each in found for pid, words in each.items() if "python" in words}
    engine, others = place.engine("host1"), set(_children())
    writes, growth, client, begun = [], 0, 0, time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        while not working.done():
            asked = time.monotonic()
            engine.post("/configs/create", {"Name": f"write-{next(_names)}", "Data": "eA=="})
            writes.append(1000 * (time.monotonic() - asked))
            growth = max(growth, *(_memory(pid) - size for pid, size in before.items()))
            client = max([client, *map(_memory, set(_children()) - others)])
            time.sleep(WRITE_PAUSE_SECONDS)
        working.result()
    return time.monotonic() - begun, writes, growth, client


def _forwarded(shoal: tuple[str, ...], size: int) -> None:
    with subprocess.Popen([*shoal, "forward", "0:box:9"], stdout=subprocess.PIPE, text=True) as client:
        try:
            assert client.stdout is not None
            port = int(client.stdout.readline().split()[0].rpartition(":")[2])
            with socket.create_connection(("127.0.0.1", port)) as sock, sock.makefile("rb") as answer:
                for _ in range(size // len(CHUNK)):
                    sock.sendall(CHUNK)
                sock.shutdown(socket.SHUT_WR)
                assert int(answer.read()) == size, "the task has counted another number of bytes"
        finally:
            client.terminate()


def _local_execs(options: Options, rounds: int) -> list[float]:
    with playground(options.peer or SHOAL, 1, 1, options.image) as place:
        docker = ("docker", "-H", place.host("host1").docker_host)
        _timed(*docker, "run", "-d", "--pull=never", "--network=none", "--name=box", IMAGE, "sleep", "9999")
        return [1000 * _timed(*docker, "exec", "box", "true") for _ in range(rounds + 1)][1:]


def run(options: Options) -> Bar:
    """Measure through the leader, whose writes a tunnel could delay most, to a task on another node."""
    size, rounds = (128 if options.quick else 1024) << 20, 5 if options.quick else 30
    bar = Bar(
        "Tunnels into tasks",
        f"`shoal exec` within {START_GOAL:g} times a local `docker exec`; `cp` and `forward` move "
        f"{size >> 20} MiB with flat memory, and the median write takes at most {DELAY_GOAL:g} times as long",
        ("during", "MiB/s", "write, median ms", "write, 99% ms", "a daemon grows, MiB", "client, MiB"),
    )
    local = _local_execs(options, rounds)
    with playground(SHOAL, 3, 3, options.image) as place, tempfile.TemporaryDirectory() as folder:
        engine, spec = place.engine("host1"), sleepers("box", 1, constraints=["node.hostname==host3"])
        spec["TaskTemplate"]["ContainerSpec"]["Command"] = ["nc", "-ll", "-p", "9", "-e", "wc", "-c"]
        wait_running(engine, create(engine, spec), 1)
        shoal, file = (COMMAND, "-H", place.host("host1").docker_host), Path(folder, "file")
        ours = [1000 * _timed(*shoal, "exec", "box", "true") for _ in range(rounds + 1)][1:]
        ratio, peer = statistics.median(ours) / statistics.median(local), (options.peer or SHOAL).name
        bar.check(
            ratio <= START_GOAL,
            f"exec: {spread(ours, 'ms')}; docker exec on {peer} {spread(local, 'ms')}: {ratio:.2f} times",
        )
        with file.open("wb") as sparse:
            sparse.truncate(size)
        _, idle, _, _ = _during(place, lambda: time.sleep(3))
        bar.rows.append(("nothing", "", *(f"{percentile(idle, each):.1f}" for each in (0.5, 0.99)), "", ""))
        works: dict[str, Callable[[], object]] = {
            "cp to the task": lambda: _timed(*shoal, "cp", str(file), "box:/file"),
            "cp from the task": lambda: _timed(*shoal, "cp", "box:/file", "-"),
            "forward": lambda: _forwarded(shoal, size),
        }
        for name, work in works.items():
            seconds, writes, growth, client = _during(place, work)
            delay = statistics.median(writes) / statistics.median(idle)
            times = (f"{percentile(writes, each):.1f}" for each in (0.5, 0.99))
            bar.rows.append(
                (name, f"{(size >> 20) / seconds:.0f}", *times, f"{growth >> 20}", f"{client >> 20}")
            )
            flat = growth <= MAX_GROWTH and client <= 2 * MAX_GROWTH
            bar.check(
                flat, f"{name}: a daemon grows by {growth >> 20} MiB, the client has {client >> 20} MiB"
            )
            bar.check(delay <= DELAY_GOAL, f"{name}: a write takes {delay:.2f} times as long")
    bar.notes.append("All hosts share this machine's processors and disk, which the transfer keeps busy.")
    return bar
