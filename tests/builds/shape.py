"""What an image is like, apart from what no two builds share: its configuration, history and files."""

import hashlib
import json
import os
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tests.support.images import DEFAULT_CONFIG, build_image
from worker.images.oci.config import HistoryEntry

HERE = Path(__file__).parent
RECORDED = HERE / "dockerd.json"
BASE = "busybox:latest"

Shape = dict[str, Any]


def base(folder: Path) -> Path:
    """The archive of the image that all begin with."""
    made = "2024-01-01T00:00:00Z"
    history = (HistoryEntry(created=made, created_by="made for tests"),)
    return build_image(folder, config=replace(DEFAULT_CONFIG, created=made, history=history))


def contexts() -> list[str]:
    """The names of the contexts."""
    return sorted(path.parent.name for path in HERE.glob("*/Dockerfile"))


class Engine:
    """An engine, by the docker command."""

    def __init__(self, host: str, docker: str, *, buildkit: bool) -> None:
        self._docker = docker
        self._environment = {**os.environ, "DOCKER_HOST": host, "DOCKER_BUILDKIT": str(int(buildkit))}
        self._base: dict[str, list[Any]] | None = None

    def docker(self, *words: str) -> str:
        """A command's output."""
        done = subprocess.run(
            [self._docker, *words], env=self._environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"docker {' '.join(words)}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        return done.stdout

    def build(self, name: str) -> Shape:
        """Build a context, and tell what came of it."""
        tag = f"build-of-{name}:1"
        self.docker("build", "-t", tag, str(HERE / name))
        inspected = json.loads(self.docker("image", "inspect", tag))[0]
        lines = self.docker("history", "--no-trunc", "--format", "{{json .}}", tag).splitlines()
        history = [(each["CreatedBy"], each["Comment"]) for each in map(json.loads, lines)]
        if self._base is None:
            self._base = self._files(BASE)
        files = {path: what for path, what in self._files(tag).items() if self._base.get(path) != what}
        kept = {key: value for key, value in inspected["Config"].items() if value}
        return json.loads(
            json.dumps(
                {"config": kept, "author": inspected.get("Author", ""), "history": history, "files": files}
            )
        )

    def _files(self, image: str) -> dict[str, list[Any]]:
        container = self.docker("create", image, "none").strip()
        found = {}
        try:
            with tempfile.NamedTemporaryFile() as file:
                self.docker("export", "-o", file.name, container)
                with tarfile.open(file.name) as archive:
                    for member in archive:
                        content = archive.extractfile(member) if member.isreg() else None
                        data = hashlib.sha256(content.read()).hexdigest()[:16] if content else member.linkname
                        kind = member.type.decode()
                        found[member.name.rstrip("/")] = [
                            f"{member.mode:o}",
                            member.uid,
                            member.gid,
                            kind,
                            data,
                        ]
        finally:
            self.docker("rm", container)
        return found
