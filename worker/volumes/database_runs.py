"""A node records the last run of each guarded database server, for `manager.data.later_images`."""

import asyncio
import logging
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Task, TaskStatus
from cluster.objects.data_claim import DatabaseRun
from cluster.system.state_files import json_of, read_or_report, write_durably
from cluster.volumes.databases import guarded_data

log = logging.getLogger("shoal.volumes")

_KEPT_RUNS = 256


class DatabaseRuns:
    """`report` has the last run for each service and source, the latest first."""

    def __init__(self, data_root: Path) -> None:
        self._path = data_root / "database-runs.json"
        stored = read_or_report(self._path, json_of(list[DatabaseRun]), "running servers are recorded again")
        self.report = self._stored = tuple(stored or ())

    async def refresh(
        self, tasks: Iterable[tuple[Task, TaskStatus]], elsewhere: Iterable[DatabaseRun] = ()
    ) -> bool:
        """Add the runs of this node's tasks and those `elsewhere`. Return whether `report` has changed."""
        own = (run for task, status in tasks for run in self._runs_of(task, status))
        last: dict[tuple[str, str], DatabaseRun] = {}
        for run in sorted((*self.report, *own, *elsewhere), key=lambda run: run.at, reverse=True):
            last.setdefault(run.key, run)
        before, self.report = self.report, tuple(last.values())[:_KEPT_RUNS]
        changed = self.report != before
        if (report := self.report) != self._stored:
            try:
                await asyncio.to_thread(write_durably, self._path, msgspec.json.encode(report))
                self._stored = report
            except OSError as error:
                if changed:  # each refresh tries again
                    log.warning("can't record the images of databases", extra={"error": str(error)})
        return changed

    def _runs_of(self, task: Task, status: TaskStatus) -> Iterator[DatabaseRun]:
        """A known server counts from its start, as it may upgrade its files and never become ready."""
        container = status.container or ContainerStatus()
        if not task.spec.mounts and not container.image_volumes:
            return
        has_started = bool(container.pid or container.exit_code)
        image = "@".join(filter(None, (task.spec.image, container.image_digest)))
        for data in guarded_data(replace(task, status=status)):
            run = DatabaseRun(
                service_name=task.service_name,
                source=data.source,
                image=image,
                task_id=task.id,
                at=task.created_at,
            )
            is_known = any(each.key == run.key for each in self.report)
            if data.source in status.databases or (has_started and is_known):
                yield run
