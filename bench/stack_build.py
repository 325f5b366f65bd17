"""The build of `shoal deploy` for a folder of 2000 files: first, unchanged, and with one changed line."""

import statistics
import tempfile
import time
from pathlib import Path

from bench.cluster import SHOAL, Options, playground
from bench.report import Bar, seconds
from shoal.client.engine.requests import Engine
from shoal.compose.builds import Build
from shoal.deploy.building import build_images

ROUNDS = 5
FILES = 2000
DOCKERFILE = "FROM busybox\nCOPY library /library\nRUN ls /library > /index\nCOPY app /app\n"


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "Builds of shoal deploy",
        "one changed line is built in about a second",
        ("folder", "seconds: median (all)"),
    )
    times: dict[str, list[float]] = {"new": [], "unchanged": [], "one changed line": []}
    with (
        tempfile.TemporaryDirectory(prefix="shoal-bench-context-") as name,
        playground(SHOAL, 2, 1, options.image) as place,
    ):
        folder, engine = Path(name), Engine(place.host("host1").docker_host)
        (folder / "library").mkdir()
        for number in range(FILES):
            (folder / "library" / str(number)).write_text(f"{number}\n" * 500)

        def build(how: str, line: int) -> None:
            (folder / "app").write_text(f"{line}\n")
            begun = time.monotonic()
            build_images(
                engine, "bench", {"web": Build(folder, dockerfile_inline=DOCKERFILE)}, lambda _: None
            )
            times[how].append(time.monotonic() - begun)

        build("new", 0)
        for line in range(options.rounds(ROUNDS)):
            build("unchanged", line)
            build("one changed line", line + 1)
    bar.rows += [(how, seconds(each)) for how, each in times.items()]
    changed = statistics.median(times["one changed line"])
    bar.check(changed <= 1.5, f"one changed line: {changed:.2f} s")
    bar.notes.append("Each time ends when two nodes hold the image.")
    return bar
