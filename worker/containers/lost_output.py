"""Saves the output of `docker run --rm` and `shoal run` when a restart of shoald has cut their client off.

The container is removed as usual, so that its name and volumes are free. What its log has goes to
data-root/run-output/ID/stdout and stderr, beside the file exit-code.
"""

import asyncio
import logging
import shutil
from collections.abc import Sequence
from contextlib import aclosing
from pathlib import Path

from cluster.errors import ShoalError
from cluster.protocol.log_lines import LogEntry
from worker.containers.record import record_of
from worker.logs.format import STDERR, STDOUT
from worker.logs.reader import LogQuery
from worker.model.container import ContainerConfig
from worker.model.task_ids import RUN_BY_LABEL
from worker.runtime.oci import OCIRuntime

log = logging.getLogger("shoal.containers")

MAX_RUNS = 20
"""The output of earlier restarts is deleted beyond so many runs."""
MAX_SIZE = 60_000_000
"""A file that outgrows this loses its older half."""
_FILES = {STDOUT: "stdout", STDERR: "stderr"}


def is_foreground_run(config: ContainerConfig) -> bool:
    """Return whether a container's output is meant for an attached client, and goes with the container."""
    if (record := record_of(config)) is None:
        return config.stdin_once and RUN_BY_LABEL in config.labels
    return record.host.auto_remove and (record.settings.attach_stdout or record.settings.attach_stderr)


class LostOutput:
    """This class saves the output of the runs that it finds at its creation, when the daemon starts."""

    def __init__(self, runtime: OCIRuntime, data_root: Path) -> None:
        self._runtime, self._root = runtime, data_root / "run-output"
        self.interrupted = frozenset(
            config.id for config, state in runtime.list() if state.started_at and is_foreground_run(config)
        )

    def whereabouts(self, config: ContainerConfig) -> str:
        """Return the words that tell a client where to find an interrupted run's output."""
        if config.log.driver == "none":
            return "its output is not saved, as it has no log"
        return (
            f"when it has ended, its last output and exit code are on its node in {self._folder(config.id)}"
        )

    async def save(self, id: str) -> None:
        """Save an ended run's output if it was interrupted. A failure is only logged."""
        if id not in self.interrupted or not self._runtime.known(id):
            return
        (config, state), folder = self._runtime.get(id), self._folder(id)
        about = {"container": config.name, "exit_code": state.exit_code}
        try:
            async with aclosing(self._runtime.log_batches(id, LogQuery())) as batches:
                await asyncio.to_thread(self._prepare, folder)
                async for batch in batches:
                    await asyncio.to_thread(_append, folder, batch)
            await asyncio.to_thread((folder / "exit-code").write_text, f"{state.exit_code}\n")
        except (ShoalError, OSError) as error:
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
            log.warning("an interrupted run's output is lost", extra={**about, "reason": str(error)})
        else:
            log.warning("an interrupted run's output is saved", extra={**about, "folder": str(folder)})

    def _folder(self, id: str) -> Path:
        return self._root / id[:12]

    def _prepare(self, folder: Path) -> None:
        self._root.mkdir(mode=0o700, exist_ok=True)
        earlier = set(self._root.iterdir()) - set(map(self._folder, self.interrupted))
        for old in sorted(earlier, key=_modified)[:-MAX_RUNS]:
            shutil.rmtree(old, ignore_errors=True)
        folder.mkdir(exist_ok=True)
        for name in _FILES.values():
            (folder / name).write_bytes(b"")


def _modified(folder: Path) -> int:
    try:
        return folder.stat().st_mtime_ns
    except FileNotFoundError:  # another run has just deleted it
        return 0


def _append(folder: Path, entries: Sequence[LogEntry]) -> None:
    for stream, name in _FILES.items():
        with (folder / name).open("ab") as file:
            file.writelines(each.data for each in entries if each.stream == stream)
        if (folder / name).stat().st_size > MAX_SIZE:
            _drop_older_half(folder / name)


def _drop_older_half(path: Path) -> None:
    with path.open("rb") as source, path.open("r+b") as target:
        source.seek(MAX_SIZE // 2)
        shutil.copyfileobj(source, target)
        target.truncate()
