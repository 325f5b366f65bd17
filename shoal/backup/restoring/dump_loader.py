"""A restore loads a service's dump where that replaces no data, and otherwise says how to load it."""

import asyncio
import contextlib
import json
import shlex
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.extensions.backup import LOAD
from cluster.objects.restore import NO_FILES, RestoreStep, StepKind
from cluster.values.task_output import quote_of
from shoal.backup.dumps import CommandFailed, write_dump
from shoal.backup.manifest import Manifest
from shoal.backup.node import ThisNode
from shoal.backup.restic import Repository, Stored
from shoal.backup.restoring.dump_plan import NotLoaded, volumes_to_fill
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
        self._passed_over: set[str] = set()
        self._emptied: set[str] = set()

    def note_written(self, step: RestoreStep) -> None:
        """Note a step that has succeeded. The restore's record calls a skipped one done, too."""
        if step.source == NO_FILES:
            self._emptied.add(step.name)

    def not_loaded(self, steps: Sequence[RestoreStep]) -> list[str]:
        """Return the services whose dumps a finished restore has left to the user."""
        dumped = {step.name for step in steps if step.kind is StepKind.DUMP}
        loaders = {step.name for step in steps if step.kind is StepKind.EMPTY}
        return sorted(self._passed_over | (dumped - loaders))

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
        fetching = f"(`shoal backup dump {manifest.id} {dumped} FILE` fetches the dump)"
        target = self._found.get(name) or await self._why_not(step)
        # The load command and its output may hold a password: as quotes, they stay out of the record.
        by_hand = await self._load_advice(name, target)
        if target is None:
            raise CommandFailed(
                f"the restore was interrupted, so it may not be loaded, or only in part {fetching}", by_hand
            )
        if isinstance(target, NotLoaded):
            if step.source and not step.failed:  # its volume was emptied for the dump
                raise CommandFailed(f"it was not loaded: {target} {fetching}", by_hand)
            self._passed_over.add(name)
            self._report(f"the dump of {name} was not loaded: {target} {fetching}; {by_hand}")
            return
        stored = next(part.stored for part in manifest.dumps if part.service == name)
        try:
            await self._load(name, target, repository, stored)
        except (ShoalError, OSError) as error:
            quote = "; ".join(filter(None, (quote_of(error), by_hand)))
            raise CommandFailed(f"it was not loaded, or only in part: {error} {fetching}", quote) from error

    async def _load_advice(self, name: str, target: _Empty | NotLoaded | None) -> str:
        command = None
        with contextlib.suppress(NotLoaded):
            service = target.service if isinstance(target, _Empty) else await self._service(name)
            command = LOAD.get(service["Spec"].get("Labels"))
        advice = "to load it, the database has to be empty, or rows are duplicated. Then run"
        if command:
            return f"{advice} `shoal exec {name} {shlex.join(command)} < FILE`"
        return f"{advice} `shoal exec {name} COMMAND < FILE`, with the database's client as COMMAND"

    async def _service(self, name: str) -> Json:
        services: list[Json] = await self._proxy.call("GET", "/services")
        if (service := next((each for each in services if each["Spec"]["Name"] == name), None)) is None:
            raise NotLoaded("the service is gone")
        return service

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
