"""A built image reaches three nodes without a registry: all of it at first, then one changed small layer.

The time runs from the build's last step until the managers know of a copy on every node.
"""

import os
import statistics
import tempfile
import time
from pathlib import Path

from bench.cluster import IMAGE, SHOAL, Options, playground, sleepers, until
from bench.report import Bar
from shoal.client.engine.requests import Engine
from shoal.compose.builds import Build
from shoal.deploy.building import build_images

HOSTS, MEGABYTES, SHARE = 3, 200, 0.5
DOCKERFILE = f"FROM {IMAGE}\nCOPY base /base\nCOPY line /line"


def spread(engine: Engine, folder: Path) -> float:
    """Change a line, build it and give it to the service; seconds until every node has the image."""
    (folder / "line").write_text(os.urandom(8).hex())
    told: list[float] = []
    builds = {"web": Build(folder, dockerfile_inline=DOCKERFILE)}
    reference = build_images(engine, "bench", builds, lambda _: told.append(time.monotonic()))["web"]
    spec = {**sleepers("web", HOSTS), "Mode": {"Global": {}}, "UpdateConfig": {"Parallelism": 0}}
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = reference
    if services := engine.get("/services"):
        engine.post("/services/web/update", spec, version=services[0]["Version"]["Index"])
    else:
        engine.post("/services/create", spec)
    until("every node has the image", lambda: engine.get("/shoal/images")[0]["Copies"] == HOSTS)
    took = time.monotonic() - told[-1]

    def running() -> list[str]:
        tasks = (task for task in engine.get("/tasks") if task["Status"]["State"] == "running")
        return [task["Spec"]["ContainerSpec"]["Image"] for task in tasks]

    until("the tasks run it", lambda: running() == [reference] * HOSTS)
    return took


def run(options: Options) -> Bar:
    """Measure."""
    size = 20 if options.quick else MEGABYTES
    bar = Bar(
        f"an image of {size} MB reaches {HOSTS} nodes without a registry",
        f"a changed small layer takes at most {SHARE} times as long as the whole image",
        ("", "seconds"),
    )
    with playground(SHOAL, HOSTS, HOSTS, options.image) as place, tempfile.TemporaryDirectory() as name:
        engine, folder = place.engine("host1"), Path(name)
        (folder / "base").write_bytes(os.urandom(size << 20))
        whole = spread(engine, folder)
        changed = statistics.median(spread(engine, folder) for _ in range(options.rounds(5)))
    bar.rows += [("the whole image", f"{whole:.2f}"), ("one changed layer", f"{changed:.2f}")]
    bar.check(changed <= SHARE * whole, f"{changed / whole:.2f} times as long")
    return bar
