"""Run the `shoal` command against a playground cluster."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.cluster import Cluster


def attempt(
    cluster: Cluster, *words: str, config: Path | None = None, timeout: float = 110
) -> "subprocess.CompletedProcess[str]":
    """Run the shoal command against host1."""
    environment = {**os.environ, "DOCKER_CONFIG": str(config or "/nonexistent")}
    command = [
        sys.executable,
        "-m",
        "shoal",
        "-H",
        cluster.playground.host("host1").docker_host,
        *words,
    ]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=timeout, check=False, env=environment
    )


def shoal(cluster: Cluster, *words: str, config: Path | None = None, timeout: float = 110) -> str:
    done = attempt(cluster, *words, config=config, timeout=timeout)
    assert done.returncode == 0, f"shoal {' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout.strip()
