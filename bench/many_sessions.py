"""A thousand nodes: what their sessions cost an idle leader, and how soon a service runs on all of them."""

import json
import os
import sys
import time
from pathlib import Path

from bench.cluster import SHOAL, Options, create, host_processes, leader, playground, sleepers, until
from bench.report import Bar
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground

NODES, SECONDS = 1000, 60.0
SHARE = 0.1
TICKS = os.sysconf("SC_CLK_TCK")


def spent(pids: list[int]) -> float:
    """CPU seconds of these processes."""
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(each[11]) + int(each[12]) for each in fields) / TICKS


def managers(place: Playground, host: str) -> list[int]:
    """The manager process of a host."""
    return [pid for pid, command in host_processes(place, host).items() if "-m manager " in command]


def run(options: Options) -> Bar:
    """Measure."""
    count, seconds = (100, 10.0) if options.quick else (NODES, SECONDS)
    bar = Bar(
        f"{count} nodes with real sessions, three managers",
        f"the leader idles under {SHARE:.0%} of a core",
        ("", "figure"),
    )
    with playground(SHOAL, 3, 3) as place:
        engine = place.engine("host1")
        token = engine.get("/swarm")["JoinTokens"]["Worker"]
        address = engine.get("/info")["Swarm"]["NodeAddr"]
        words = [sys.executable, "-m", "bench.session_holder", f"{address}:2377", token]
        nodes = place.popen(CLIENT, words, stdin=-1, stdout=-1)
        try:
            assert nodes.stdin is not None
            assert nodes.stdout is not None
            print(json.dumps(["join", {"count": count}]), file=nodes.stdin, flush=True)
            assert nodes.stdout.readline()
            time.sleep(seconds / 2)
            leading = managers(place, leader(engine))
            before = spent(leading)
            time.sleep(seconds)
            share = (spent(leading) - before) / seconds
            begun = time.monotonic()
            service = create(engine, sleepers("all", count, constraints=["node.role==worker"]))
            until(
                "all run",
                lambda: engine.get("/services", status=True)[0]["ServiceStatus"]["RunningTasks"] == count,
            )
            took = time.monotonic() - begun
            engine.delete(f"/services/{service}")
        finally:
            nodes.kill()
            nodes.wait()
    bar.rows += [("CPU of the leader's manager, idle", f"{share:.1%} of a core")]
    bar.rows += [(f"{count} tasks of a service run", f"{took:.1f} s")]
    bar.check(share < SHARE, f"{share:.1%} of a core")
    return bar
