"""Run one part of the sweep, with its output on the terminal and in its log."""

import os
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from tests.suite import failures
from tests.suite.cpu_budget import busy_seconds
from tests.sweep.parts import Part
from tests.sweep.results import Result, State, log_of, save

STEERING = {
    *("PYTEST_ADDOPTS", "SEED", "FAULTS", "MEBIBYTES"),
    *("SHOAL_MACHINES_DEBIAN", "SHOAL_MACHINES_FROZEN", "SHOAL_TEST_FAST_PATH"),
}
"""With one of these variables left in the caller's shell, a part could pass without running its tests."""


def _succeeds(command: str, log: Path, lock: int, **variables: str) -> bool:
    """Run a shell line. The shell holds the sweep's lock too, as it outlives a sweep that is killed."""
    script = f'{{ {command}\n}} 2>&1 {lock}>&- | tee --ignore-interrupts --output-error=warn --append "$0"'
    environment = {name: value for name, value in os.environ.items() if name not in STEERING}
    environment["PATH"] = f"{Path('.venv/bin').absolute()}:{os.environ['PATH']}"
    process = subprocess.Popen(
        ["bash", "-o", "pipefail", "-c", script, log],
        stdin=subprocess.DEVNULL,
        env=environment | variables,
        pass_fds=[lock],
        start_new_session=True,
    )
    try:
        return process.wait() == 0
    except KeyboardInterrupt:
        _interrupt(process)
        raise


def _interrupt(process: subprocess.Popen[bytes]) -> None:
    """Pass on each Ctrl-C, until the tests have removed their playgrounds and machines."""
    while process.poll() is None:
        with suppress(KeyboardInterrupt, ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            print("\nWaiting for the tests to clean up. If they go on, press Ctrl-C again.", flush=True)
            process.wait()


def run(part: Part, tree: str, lock: int) -> Result:
    """Return how a part ended. If the sweep is interrupted or killed first, the part counts as not run."""
    save(part.name, Result(tree, State.NOT_RUN, "still running, or interrupted"))
    log = log_of(part.name)
    log.write_text("")
    if missing := [need.name for need in part.needs if not _succeeds(f"{need.probe} >/dev/null", log, lock)]:
        return Result(tree, State.NOT_RUN, f"needs {' and '.join(missing)}", lacks_tools=True)
    if part.setup and not _succeeds(part.setup, log, lock):
        return Result(tree, State.FAILED, f"in its set-up; see {log}")
    with tempfile.NamedTemporaryFile("r") as collected:
        begun, busy = time.monotonic(), busy_seconds()
        passed = _succeeds(part.command, log, lock, **{failures.VARIABLE: collected.name})
        state, note = (State.PASSED, "") if passed else (State.FAILED, f"see {log}")
        seconds, cpu_seconds = time.monotonic() - begun, busy_seconds() - busy
        return Result(tree, state, note, seconds, cpu_seconds, collected.read().splitlines())
