"""A real Prometheus in the client's namespace, outside of the cluster."""

import json
import shutil
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from shoal.tools.playground.layout import CLIENT
from tests.support.cluster import Cluster

URL = "http://127.0.0.1:9090/api/v1"


class Prometheus:
    """One that runs."""

    def __init__(self, cluster: Cluster, log: Path) -> None:
        self._cluster = cluster
        self.log = log

    def ask(self, path: str) -> Any:
        """The data of an answer of its API; None while it gives none."""
        answer = self._cluster.from_client("curl", "-fsS", "-m", "3", f"{URL}/{path}").stdout
        return json.loads(answer)["data"] if answer else None

    def targets(self) -> list[dict[str, Any]]:
        """What it asks for metrics."""
        found: list[dict[str, Any]] = (self.ask("targets?state=active") or {}).get("activeTargets", [])
        return found

    def firing(self, name: str) -> list[dict[str, Any]]:
        """The alerts of that name that fire."""
        alerts = (self.ask("alerts") or {}).get("alerts", [])
        return [each for each in alerts if each["labels"]["alertname"] == name and each["state"] == "firing"]


@contextmanager
def prometheus(cluster: Cluster, directory: Path, config: Mapping[str, Any]) -> Iterator[Prometheus]:
    """Run it with this configuration; `directory` is its own."""
    program = shutil.which("prometheus", path=str(Path(sys.executable).parent)) or shutil.which("prometheus")
    if program is None:
        pytest.skip("there is no prometheus: setup/tests unpacks it")
    file, log = directory / "prometheus.yml", directory / "log"
    file.write_text(json.dumps(config))
    command = [program, f"--config.file={file}", f"--storage.tsdb.path={directory / 'data'}"]
    command += ["--web.listen-address=127.0.0.1:9090", "--log.level=warn"]
    with (
        log.open("w") as written,
        cluster.playground.popen(CLIENT, command, stdout=written, stderr=written) as process,
    ):
        try:
            yield Prometheus(cluster, log)
        finally:
            process.terminate()
            process.wait()
