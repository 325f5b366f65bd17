"""Tracks who may write to a volume during a copy. Running containers are frozen; one that starts
meanwhile would make the copy inconsistent, so the copy is aborted."""

from contextlib import suppress

from cluster.errors import NotFound
from worker.model.container import ContainerStatus
from worker.replicated_volumes.copying.pipes import WriterStarted
from worker.runtime.oci import OCIRuntime
from worker.volumes.store import VolumeStore


class Writers:
    """Writers records which of a volume's containers run at this moment."""

    def __init__(self, store: VolumeStore, runtime: OCIRuntime, name: str) -> None:
        self._store = store
        self._runtime = runtime
        self._name = name
        self._starts = self._look()

    def _look(self) -> dict[str, tuple[int, bool]]:
        """Of each, when it started last, and whether it runs."""
        by_id = {}
        for id in sorted(self._store.users(self._name)):
            with suppress(NotFound):  # it is being made, or removed
                state = self._runtime.get(id)[1]
                by_id[id] = state.started_at, state.running and state.status is not ContainerStatus.PAUSED
        return by_id

    @property
    def running(self) -> list[str]:
        """Return the ids of the containers that ran, unpaused, at that moment."""
        return [id for id, (_, runs) in self._starts.items() if runs]

    async def check(self) -> None:
        """Raise CopyFailed if another container has run since that moment."""
        for id in sorted(self._store.users(self._name).difference(self.running)):
            with suppress(NotFound):
                await self._runtime.settled(id)
        for id, (started_at, runs) in self._look().items():
            before, ran = self._starts.get(id, (0, False))
            if started_at != before or (runs and not ran):
                raise WriterStarted
