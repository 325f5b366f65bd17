"""Some of the releases' own unit tests pass with today's code. They call it as it was called then."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.releases import FIRST, SECOND

HOME = Path(__file__).parents[3]
SAMPLES = {
    FIRST: (
        "daemon/test_network_filters.py",
        "dispatcher/test_admissions.py",
        "dispatcher/test_withdrawals.py",
        "engine_api/test_local_events.py",
        "netplane/test_dns_server.py",
        "netplane/test_names.py",
        "orchestrator/test_jobs.py",
        "runtime/test_seccomp.py",
    ),
    SECOND: ("engine_api/test_volumes.py", "explain/test_http.py", "orchestrator/test_jobs.py"),
}
"""These use adapters, and neither private names nor the wording of messages that has changed since."""


@pytest.mark.parametrize("release", SAMPLES)
def test_a_releases_own_tests_pass(release: str, tmp_path: Path) -> None:
    git = ["git", "-c", f"safe.directory={HOME}", "-C", HOME, "archive", release, "tests", "pyproject.toml"]
    subprocess.run(["tar", "-x", "-C", tmp_path], input=subprocess.check_output(git), check=True)
    command = [sys.executable, "-m", "pytest", "-q", "-W", "default", "--basetemp", tmp_path / "t"]
    command += [f"tests/unit/{file}" for file in SAMPLES[release]]
    environment = {**os.environ, "PYTHONPATH": str(HOME)}
    # Hypothesis parses every loaded module for constants, unless it finds them there.
    environment["HYPOTHESIS_STORAGE_DIRECTORY"] = str(HOME / ".hypothesis")
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-6000:]
    assert "is called as in an older version of Shoal" in done.stdout
