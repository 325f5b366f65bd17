"""Many nodes pull an image at once: what the registry sends, and how long it takes beside one node alone.

All nodes unpack on this machine's processors, which takes most of the time on a small one.
"""

import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from bench.cluster import SHOAL, Options, playground, until
from bench.report import Bar
from bench.slow_registry import PORT
from shoal.client.engine.requests import json_lines
from shoal.tools.demo.registry import ADDRESS
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground

HOSTS, MEGABYTES, MEGABITS = 50, 200, 40
COPIES, TIMES = 3, 2.0


def pull(place: Playground, hosts: Sequence[str], name: str) -> float:
    """Have these hosts pull an image at once; seconds until all have it."""

    def one(host: str) -> None:
        image = {"fromImage": f"{ADDRESS}/{name}", "tag": "1"}
        with place.engine(host).stream("POST", "/images/create", query=image) as response:
            for line in json_lines(response):
                assert "error" not in line, f"{host}: {line['error']}"

    begun = time.monotonic()
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(one, hosts))
    return time.monotonic() - begun


def sent(place: Playground) -> int:
    """Bytes of layers that the registry has sent."""
    said = place.run(CLIENT, ["curl", "-fs", f"http://127.0.0.1:{PORT}/sent"]).stdout
    return int(said or -1)


def run(options: Options) -> Bar:
    """Measure."""
    count, size = (6, 20) if options.quick else (HOSTS, MEGABYTES)
    bar = Bar(
        f"{count} nodes pull an image of {size} MB at once, from a registry with {MEGABITS} Mbit/s",
        f"the registry sends at most {COPIES} copies; it takes at most {TIMES:.0f} times as long as for one",
        ("", "seconds", "copies sent"),
    )
    sharing = replace(SHOAL, command=(*SHOAL.command, "--image-port=7946"))
    with playground(sharing, count, 1) as place:
        words = [sys.executable, "-m", "bench.slow_registry", str(size), str(MEGABITS), "one", "all"]
        registry = place.popen(CLIENT, words)
        try:
            until("the registry answers", lambda: sent(place) == 0)
            hosts = [host.name for host in place.hosts()]
            alone = pull(place, hosts[:1], "one")
            first = sent(place)
            together = pull(place, hosts, "all")
            copies = (sent(place) - first) / first
        finally:
            registry.kill()
            registry.wait()
    bar.rows += [("one node", f"{alone:.1f}", "1"), (f"{count} nodes", f"{together:.1f}", f"{copies:.2f}")]
    bar.check(copies <= COPIES, f"{copies:.2f} copies")
    bar.check(together <= TIMES * alone, f"{together / alone:.2f} times as long")
    return bar
