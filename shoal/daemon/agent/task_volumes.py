"""Provides cluster volumes to this node's tasks: managers publish them, and CSI drivers mount them."""

import asyncio
import logging
from collections.abc import Mapping
from pathlib import Path

from cluster.errors import ShoalError, Unavailable
from cluster.objects import Task
from cluster.protocol.csi import Attachment, AttachmentRequest
from cluster.seams import SECOND, Clock
from shoal.daemon.manager.client import Managers
from shoal.daemon.membership import MembershipStore
from worker.agent.executor import TaskRejected
from worker.csi import CSIVolumes

log = logging.getLogger("shoal.daemon.volumes")

PAUSE = SECOND
ASK_SECONDS = 8.0
"""A manager that takes longer to answer is taken to be gone."""
TIMEOUT = 60 * SECOND
"""A task waits this long for a failing driver; then it is replaced, maybe on another node."""


class TaskVolumes:
    """Mounts the volumes of tasks, as `worker.agent.execution.cluster_volumes.ClusterVolumes`."""

    def __init__(self, csi: CSIVolumes, store: MembershipStore, clock: Clock) -> None:
        self._csi = csi
        self._managers = Managers(store, store.load)
        self._clock = clock

    async def __call__(self, task: Task) -> Mapping[str, Path]:
        """Have the task's volumes mounted here; their paths by target. Raises TaskRejected."""
        return {
            each.target: await self._held(AttachmentRequest(task.id, each.volume_id)) for each in task.volumes
        }

    async def _held(self, wanted: AttachmentRequest) -> Path:
        failing_since, told = None, ""
        while True:
            path, error = await self._try(wanted)
            if path is not None:
                return path
            now = self._clock.monotonic()
            failing_since = (failing_since or now) if error else None
            if failing_since is not None and now - failing_since >= TIMEOUT:
                raise TaskRejected(error)
            if error and error != told:
                log.warning("a task waits for a volume", extra={"task": wanted.task_id, "reason": error})
                told = error
            await self._clock.sleep(PAUSE)

    async def _try(self, wanted: AttachmentRequest) -> tuple[Path | None, str]:
        """The path; or None, and what went wrong if anything did."""
        try:
            async with asyncio.timeout(ASK_SECONDS):
                attachment = await self._managers.ask("volumes", "", wanted, Attachment)
        except (Unavailable, TimeoutError) as error:
            log.info("no manager says where a volume is", extra={"reason": str(error) or "no answer"})
            return None, ""
        except ShoalError as error:
            raise TaskRejected(str(error)) from error
        if not attachment.ready:
            return None, attachment.error
        try:
            return await self._csi.hold(attachment), ""
        except (ShoalError, OSError) as error:
            return None, str(error)
