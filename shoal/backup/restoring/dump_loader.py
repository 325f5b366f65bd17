"""A restore loads a service's dump where that replaces no data, and otherwise says how to load it."""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from urllib.parse import urlencode

from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.extensions.backup import LOAD
from cluster.objects.restore import NO_FILES, RestoreStep, StepKind
from shoal.backup.dumps import write_dump
from shoal.backup.manifest import Manifest
from shoal.backup.node import ThisNode
from shoal.backup.restic import Repository, Stored
from shoal.backup.restoring.dump_plan import NotLoaded, restored_volumes, volumes_to_fill
from shoal.backup.restoring.run import PAUSE_SECONDS, read_restore
from shoal.backup.volumes import held_volumes
from worker.volumes.inventory import VOLUMES_INTERVAL_SECONDS

START_SECONDS = 300.0
"""A service has this long to run its task."""
LOAD_SECONDS = 12 * 3600.0


class _Empty(NamedTuple):
    """The run `run` has found no data of this service on these nodes."""

    service: Json
    node_ids: frozenset[str]
    run: str


class DumpLoader:
    """A loader takes the steps EMPTY and DUMP for one command.

    What it finds is not recorded: once that command has ended, a service may have data, and gets no dump.
    """

    def __init__(
        self, swarm: ThisNode, has_data: Callable[[str], Awaitable[bool]], report: Callable[[str], None]
    ) -> None:
        self._swarm, self._proxy, self._has_data, self._report = swarm, swarm.proxy, has_data, report
        self._found: dict[str, _Empty | NotLoaded] = {}
        self._written: set[tuple[str, str]] = set()
        self._emptied: set[str] = set()

    def note_written(self, step: RestoreStep) -> None:
        """Note a step that has succeeded. The restore's record calls a skipped one done, too."""
        if step.kind is StepKind.VOLUME:
            self._written.add((step.name, step.host))
        if step.source == NO_FILES:
            self._emptied.add(step.name)

    async def take(self, step: RestoreStep, manifest: Manifest, repository: Repository) -> None:
        """Take a step. Raises ShoalError, also if a dump should be loaded and is not."""
        name = step.name
        if step.kind is StepKind.EMPTY:
            try:
                self._found[name] = await self._inspect(name)
            except NotLoaded as reason:
                self._found[name] = reason
            return
        dumped = step.source.removeprefix("dump:") or name
        by_hand = (
            f"To load it, run `shoal backup dump {manifest.id} {dumped} FILE`, "
            f"then `shoal exec {name} COMMAND < FILE`"
        )
        target = self._found.get(name) or await self._why_not(step)
        if target is None:
            raise Unavailable(
                f"the restore was interrupted, so it may not be loaded, or only in part. {by_hand}"
            )
        if isinstance(target, NotLoaded):
            if step.source and not step.failed:  # its volume was emptied for the dump
                raise Unavailable(f"it was not loaded: {target}. {by_hand}")
            if volumes := await self._restored_volumes(name, manifest):
                self._report(f"the dump of {name} is not needed: the data is back in {', '.join(volumes)}")
            else:
                self._report(f"the dump of {name} was not loaded: {target}. {by_hand}")
            return
        stored = next(part.stored for part in manifest.dumps if part.service == name)
        try:
            await self._load(name, target, repository, stored)
        except (ShoalError, OSError) as error:
            raise Unavailable(f"it was not loaded, or only in part: {error}. {by_hand}") from error

    async def _service(self, name: str) -> Json:
        services: list[Json] = await self._proxy.call("GET", "/services")
        if (service := next((each for each in services if each["Spec"]["Name"] == name), None)) is None:
            raise NotLoaded("the service is gone")
        return service

    async def _restored_volumes(self, name: str, manifest: Manifest) -> list[str]:
        if not self._written or (restore := await read_restore(self._proxy)) is None:
            return []
        steps = [replace(each, done=(each.name, each.host) in self._written) for each in restore.steps]
        try:
            return restored_volumes((await self._service(name))["Spec"], manifest, steps)
        except NotLoaded:
            return []

    async def _why_not(self, step: RestoreStep) -> NotLoaded | None:
        """Return why a resumed restore goes on without the dump, or None if the user has yet to be told."""
        try:
            volumes_to_fill((await self._service(step.name))["Spec"])
        except NotLoaded as reason:
            return reason
        return NotLoaded("the service was free to start before, and may have data") if step.failed else None

    async def _inspect(self, name: str) -> _Empty:
        service = await self._service(name)
        volumes = volumes_to_fill(service["Spec"])
        held = await held_volumes(self._swarm)
        foreign = {each.name for node in held.values() for each in node.volumes if each.left_out}
        await asyncio.sleep(VOLUMES_INTERVAL_SECONDS + 0.5)  # until the nodes have reported what has content
        for volume in (each for each in volumes if each not in self._emptied):
            if volume in foreign:
                raise NotLoaded(f"Shoal can't tell whether volume {volume} is empty")
            if await self._has_data(volume):
                raise NotLoaded(f"volume {volume} has data")
        return _Empty(service, frozenset(held), await self._run())

    async def _load(self, name: str, empty: _Empty, repository: Repository, stored: Stored) -> None:
        self._report(f"loading the dump of {name}")
        async for _ in repository.verified(stored):  # a command can't take back what it has read
            pass
        task = await self._running_task(empty.service["ID"])
        if task["NodeID"] not in empty.node_ids:
            raise Conflict("its task runs on a node that was not up before, and may have data")
        now = await self._proxy.call("GET", f"/services/{empty.service['ID']}")
        if now["Spec"] != empty.service["Spec"] or await self._run() != empty.run:
            raise Conflict("the service or the restore has changed meanwhile")
        command = LOAD.get(now["Spec"]["Labels"]) or ()
        try:
            async with (
                asyncio.timeout(LOAD_SECONDS),
                contextlib.aclosing(repository.verified(stored)) as chunks,
            ):
                await write_dump(self._proxy, task["ID"], command, chunks)
        except TimeoutError:
            raise Unavailable(f"its command did not end within {LOAD_SECONDS / 3600:.0f} h") from None
        self._report(f"the dump of {name} is loaded")

    async def _run(self) -> str:
        restore = await read_restore(self._proxy)
        return restore.run if restore else ""

    async def _running_task(self, service_id: str) -> Json:
        path = "/tasks?" + urlencode({"filters": json.dumps({"service": [service_id]})})
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(START_SECONDS):
                while True:
                    tasks: list[Json] = await self._proxy.call("GET", path)
                    for task in tasks:
                        if task["DesiredState"] == task["Status"]["State"] == "running":
                            return task
                    await asyncio.sleep(PAUSE_SECONDS)
        raise Unavailable(f"the service had no running task within {START_SECONDS:.0f} s")
