"""`make test-roots`: the README's first commands in minimal Debian systems, and again after a power cut.

Says for each run how it ended, when it said its first word, and how long the set-up took. `make test` runs a
sample, unless --tests says otherwise. Needs root, debootstrap and a way to the package servers.
"""

import argparse
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple, TextIO

import shoal
from tests.manual.blocks import block
from tests.roots.root import Root, fresh

SUITES = ("bookworm", "trixie")
CACHE = Path("/var/cache/shoal/roots")
*_DEMO, TEST = block("README.md", "sudo apt-get install make").text.splitlines()
FIRST = "\n".join(_DEMO)
SOME_TESTS = (
    "test_secrets or test_system_addresses or test_monitoring"
    " or test_the_cluster_gets_certificates or test_a_run_makes_hosts_a_cluster"
)
"""Some pure and some real tests, among them those of the unpacked programs. All tests take an hour."""
BEGINS = "Starting 3 hosts"
"""The demo's first step: before it is the set-up."""


class Result(NamedTuple):
    """What one run was like; in seconds."""

    status: int
    first_word: float
    set_up: float


def demo(start: Callable[..., "subprocess.Popen[str]"], out: TextIO, text: str = "make demo") -> Result:
    """Run it once, maybe amid other commands, and write what it prints."""
    begun = time.monotonic()
    first_word = set_up = 0.0
    with start("bash", "-eo", "pipefail", "-c", text) as process:
        assert process.stdout is not None
        for line in process.stdout:
            now = time.monotonic() - begun
            first_word = first_word or now
            if line.startswith(BEGINS):
                set_up = set_up or now
            out.write(f"{now:6.1f} {line}")
            out.flush()
    return Result(process.returncode, first_word, set_up)


def runs(root: Root, out: TextIO) -> Iterator[tuple[str, Result]]:
    """The runs in one system, each with its name."""
    for boot in (("first run", "second run"), ("after a power cut",)):
        with root.on() as start:
            for name in boot:
                out.write(f"\n== {name}\n")
                yield name, demo(start, out, *((FIRST,) if name == "first run" else ()))
            if name == "after a power cut":
                with start(".venv/bin/shoal", "playground", "down") as down:
                    out.write(down.communicate()[0])
                yield "playground down", Result(down.returncode, 0, 0)
                yield "make test", demo(start, out, TEST)
                yield (
                    "CRIU",
                    demo(start, out, block("docs/how-to/containers.md", "sudo apt-get install criu").text),
                )


def main() -> int:
    """The command; 1 if a run failed."""
    parser = argparse.ArgumentParser(prog="tests.roots", description=__doc__)
    parser.add_argument(
        "suites", nargs="*", default=SUITES, metavar="SUITE", help="Debian's names of releases"
    )
    parser.add_argument("--output", type=Path, default=Path("build/roots.txt"), help="what the demo printed")
    parser.add_argument("--tests", default=SOME_TESTS, help="pytest's -k for `make test`; '' for all tests")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that nothing stays mounted or running
    options.output.parent.mkdir(parents=True, exist_ok=True)
    failed = False
    with options.output.open("w") as out:
        for suite in options.suites:
            with fresh(suite, CACHE, Path(shoal.__file__).parent.parent, options.tests) as root:
                for name, result in runs(root, out):
                    summary = (
                        f"{suite}, {name}: exit status {result.status}, first word after "
                        f"{result.first_word:.1f} s, set-up {result.set_up:.0f} s"
                    )
                    out.write(f"== {summary}\n")
                    print(summary, flush=True)
                    failed |= result.status != 0
    print(f"what was printed: {options.output}")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
