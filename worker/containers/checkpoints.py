"""`docker checkpoint` saves a container's processes in files, to restore them later or elsewhere."""

import asyncio
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from worker.containers.lifecycle import standalone
from worker.containers.membership import Membership
from worker.containers.names import NAME
from worker.containers.record import with_record
from worker.model.container import ContainerConfig
from worker.runtime import checkpoint


class Checkpoints(Membership):
    """This class adds the checkpoint operations. `folder` is the user's checkpoint directory; "" is the
    container's own, which is removed with it."""

    async def checkpoint(self, container: str, name: str, folder: str = "", *, leave_running: bool) -> None:
        """Checkpoint a running container, and stop it unless `leave_running`."""
        config, state = self.find(container)
        self.must_run(config, state)
        if not NAME.fullmatch(name):
            raise InvalidArgument(
                f"Invalid checkpoint ID ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
            )
        place = self._folder(config, folder) / name
        async with self._locks[config.id]:
            config = self._runtime.get(config.id)[0]
            record = standalone(config)
            if place.exists():
                raise Conflict(
                    f"cannot checkpoint container {container}: checkpoint with name {name} already exists "
                    f"for container {container}"
                )
            if record.host.auto_remove and not (leave_running or folder):
                raise Conflict(
                    f"container {container} is removed when it ends, and the checkpoint with it: add "
                    "--checkpoint-dir or --leave-running"
                )
            if not leave_running:  # a restart policy must know who ended it
                await self._runtime.note(with_record(config, replace(record, stopped_by_user=True)))
            try:
                await self._runtime.checkpoint(
                    config.id,
                    place,
                    self._networks.addresses(config.id),
                    leave_running=leave_running,
                    with_files=bool(folder),
                )
            except (ShoalError, OSError) as error:
                if not leave_running:
                    await self._runtime.note(with_record(config, record))
                if isinstance(error, OSError):
                    raise
                raise type(error)(f"Cannot checkpoint container {container}: {error}") from error
        self._engine.events.container("checkpoint", config)
        if not leave_running:
            await self._runtime.wait(config.id)
            await self._settled(config)

    def checkpoints(self, container: str, folder: str = "") -> list[str]:
        """Return the names of a container's checkpoints."""
        place = self._folder(self.find(container)[0], folder)
        if folder and not place.is_dir():
            raise NotFound(f"there is no directory {folder}")
        return checkpoint.names(place)

    async def remove_checkpoint(self, container: str, name: str, folder: str = "") -> None:
        """Remove a checkpoint."""
        await asyncio.to_thread(checkpoint.remove, self.find_checkpoint(container, name, folder))

    def find_checkpoint(self, container: str, name: str, folder: str = "") -> Path:
        """Return the path of a checkpoint. Raises NotFound."""
        config, _ = self.find(container)
        place = self._folder(config, folder) / name
        if not NAME.fullmatch(name) or not checkpoint.exists(place):
            raise NotFound(f"checkpoint {name} does not exist for container {container}")
        return place

    def _folder(self, config: ContainerConfig, folder: str) -> Path:
        if not folder:
            return self._runtime.checkpoints(config.id)
        if not folder.startswith("/"):
            raise InvalidArgument(f"the checkpoint directory must be an absolute path of this node: {folder}")
        return Path(folder)
