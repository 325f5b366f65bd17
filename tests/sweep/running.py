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


def _succeeds(command: str, log: Path, variables: dict[str, str] | None = None) -> bool:
    """Run a shell line. After Ctrl-C, wait until the tests have removed their playgrounds and machines."""
    script = f'{{ {command}\n}} 2>&1 | tee --ignore-interrupts --output-error=warn --append "$0"'
    environment = os.environ | {"PATH": f"{Path('.venv/bin').absolute()}:{os.environ['PATH']}"}
    process = subprocess.Popen(
        ["bash", "-o", "pipefail", "-c", script, log],
        stdin=subprocess.DEVNULL,
        env=environment | (variables or {}),
        start_new_session=True,
    )
    try:
        return process.wait() == 0
    except KeyboardInterrupt:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
        process.wait()
        raise


def run(part: Part, tree: str) -> Result:
    """Return how a part ended. If the sweep is interrupted or killed first, the part counts as not run."""
    save(part.name, Result(tree, State.NOT_RUN, "started, but not finished"))
    log = log_of(part.name)
    log.write_text("")
    if missing := [need.name for need in part.needs if not _succeeds(f"{need.probe} >/dev/null", log)]:
        return Result(tree, State.NOT_RUN, f"needs {' and '.join(missing)}", lacks_tools=True)
    if part.setup and not _succeeds(part.setup, log):
        return Result(tree, State.FAILED, f"in its set-up; see {log}")
    with tempfile.NamedTemporaryFile("r") as collected:
        begun, busy = time.monotonic(), busy_seconds()
        passed = _succeeds(part.command, log, {failures.VARIABLE: collected.name})
        state, note = (State.PASSED, "") if passed else (State.FAILED, f"see {log}")
        seconds, cpu_seconds = time.monotonic() - begun, busy_seconds() - busy
        return Result(tree, state, note, seconds, cpu_seconds, collected.read().splitlines())
