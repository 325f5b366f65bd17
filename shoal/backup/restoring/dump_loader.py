"""Loads a service's dump during a restore if the database is empty.

Otherwise, tells the user how to load the dump.
"""

import asyncio
import contextlib
import shlex
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from cluster.api.request_body import converted
from cluster.databases.dumps import load_command
from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.extensions.backup import LOAD
from cluster.objects.restore import NO_FILES, RestoreStep, StepKind
from cluster.spec import ServiceSpec
from cluster.values.task_output import quote_of
from manager.backup.manifest import Manifest, Stored
from manager.restores.planning.dump_steps import NotLoaded, volumes_to_fill
from shoal.backup.dumps import CommandFailed, write_dump
from shoal.backup.node import ThisNode
from shoal.backup.psql_errors import DatabaseNotEmpty
from shoal.backup.restic import Repository
from shoal.backup.restoring.awaited_server import AwaitedServer
from shoal.backup.restoring.heartbeat import with_heartbeat
from shoal.backup.restoring.run import PAUSE_SECONDS, read_restore
from shoal.backup.volumes import held_volumes
from worker.volumes.inventory import VOLUMES_INTERVAL_SECONDS

START_SECONDS = 300.0
"""Timeout for the service's task to start."""
LOAD_SECONDS = 12 * 3600.0


class _Empty(NamedTuple):
    """The result of a check that has found a service's volumes empty.

    `node_ids` are the nodes that were checked. `run` is the id of the restore attempt that made the check.
    """

    service: Json
    node_ids: frozenset[str]
    run: str


class DumpLoader:
    """Executes a restore's EMPTY steps (check that a database is empty) and DUMP steps (load its dump).

    The results of the checks are kept only in memory. A resumed restore therefore begins each load anew, with
    empty volumes.
    """

    def __init__(
        self, swarm: ThisNode, has_data: Callable[[str], Awaitable[bool]], report: Callable[[str], None]
    ) -> None:
        self._swarm, self._proxy, self._has_data, self._report = swarm, swarm.proxy, has_data, report
        self._found: dict[str, _Empty | NotLoaded] = {}
        self._emptied: set[str] = set()
        self.start_seconds = START_SECONDS

    def note_written(self, step: RestoreStep) -> None:
        """If the finished `step` has emptied a volume for a dump, remember that the volume is empty.

        Any other step is ignored.
        """
        if step.source == NO_FILES:
            self._emptied.add(step.name)

    async def take(self, step: RestoreStep, manifest: Manifest, repository: Repository) -> None:
        """Execute an EMPTY step (check that a database is empty) or a DUMP step (load its dump).

        Only the DUMP step reports a failed check. It raises NotLoaded if the dump is left for the user to
        load, as when the database already has data. It raises ShoalError if the load fails, or if a volume
        was emptied for a dump that now can't be loaded.
        """
        name = step.name
        if step.kind is StepKind.EMPTY:
            try:
                self._found[name] = await self._inspect(name)
            except NotLoaded as reason:
                self._found[name] = reason
            return
        dumped = step.source.removeprefix("dump:") or name
        fetching = f"(download the dump with `shoal backup dump {manifest.id} {dumped} FILE`)"
        spec: Json = {"Name": name}
        try:
            target = self._found.get(name)
            spec = (target.service if isinstance(target, _Empty) else await self._service(name))["Spec"]
            if isinstance(target, NotLoaded):
                raise target
            if target is None:
                volumes_to_fill(spec)
                raise Unavailable("the service has already been started, so its database may not be empty")
            stored = next(part.stored for part in manifest.dumps if part.service == name)
            await self._load(name, target, repository, stored)
        except (NotLoaded, ShoalError, OSError) as error:
            if isinstance(error, NotLoaded) and not step.source:  # no volume was emptied for the dump
                raise NotLoaded(f"{error} {fetching}; {_manual_load_advice(spec)}") from None
            # The load command and its output may hold a password: as quotes, they stay out of the record.
            quotes = (
                quote_of(error),
                _load_command_advice(spec, error),
                f"{_manual_load_advice(spec)}, and `shoal restore resume --without {name}`",
            )
            raise CommandFailed(
                f"the dump was not loaded, or was loaded only in part: {error} {fetching}",
                "; ".join(filter(None, quotes)),
            ) from error

    async def _service(self, name: str) -> Json:
        services: list[Json] = await self._proxy.call("GET", "/services")
        if (service := next((each for each in services if each["Spec"]["Name"] == name), None)) is None:
            raise NotLoaded("the service no longer exists")
        return service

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
                raise NotLoaded(f"volume {volume} already contains data")
        return _Empty(service, frozenset(held), await self._run())

    async def _load(self, name: str, empty: _Empty, repository: Repository, stored: Stored) -> None:
        self._report(f"loading the dump of {name}")
        async for _ in with_heartbeat(self._proxy, repository.verified(stored)):
            pass  # the dump is verified first, as a command can't take back what it has read
        task = await self._running_task(empty.service["ID"], name)
        if task["NodeID"] not in empty.node_ids:
            raise Conflict(
                "the service's task runs on a node that was unavailable when Shoal checked the volumes, so "
                "the database may not be empty"
            )
        now = await self._proxy.call("GET", f"/services/{empty.service['ID']}")
        if now["Spec"] != empty.service["Spec"] or await self._run() != empty.run:
            raise Conflict(
                "the service was updated, or the restore was aborted or replaced, before the load began"
            )
        command = load_command(converted(now["Spec"], ServiceSpec))
        try:
            async with (
                asyncio.timeout(LOAD_SECONDS),
                contextlib.aclosing(with_heartbeat(self._proxy, repository.verified(stored))) as chunks,
            ):
                notes = await write_dump(self._proxy, task["ID"], command, chunks)
        except TimeoutError:
            raise Unavailable(f"the load command did not finish within {LOAD_SECONDS / 3600:.0f} h") from None
        for note in notes:
            self._report(f"warning: in {name}, {note}")
        self._report(f"the dump of {name} is loaded")

    async def _run(self) -> str:
        restore = await read_restore(self._proxy)
        return restore.run if restore else ""

    async def _running_task(self, service_id: str, name: str) -> Json:
        server = AwaitedServer(self._proxy, service_id, name)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.start_seconds):
                while True:
                    for task in await server.tasks():
                        if task["Status"]["State"] == "running":
                            return task
                    await asyncio.sleep(PAUSE_SECONDS)
        raise Unavailable(f"the service had no running task within {self.start_seconds:.0f} s")


def _manual_load_advice(spec: Json) -> str:
    advice = (
        "to load the dump manually, first make sure that the database is empty, or rows will be "
        "duplicated. Then run"
    )
    if load_command(converted(spec, ServiceSpec)):
        return f"{advice} `shoal backup load {spec['Name']} FILE`"
    return f"{advice} `shoal exec {spec['Name']} COMMAND < FILE`, with the database's client as COMMAND"


def _load_command_advice(spec: Json, error: Exception) -> str:
    """Return a load command that avoids the PostgreSQL `error` of a load, as advice, or "" if there is none.

    A change that the command already has is not advised again, so that the user is not sent in circles.
    """
    load = LOAD.get(spec.get("Labels")) or ()
    if not isinstance(error, DatabaseNotEmpty) or not load or "dropdb " in " ".join(load):
        return ""
    variables = dict(
        each.partition("=")[::2] for each in spec["TaskTemplate"]["ContainerSpec"].get("Env") or ()
    )
    user = variables.get("POSTGRES_USER") or "postgres"
    database = shlex.join(("-U", user, variables.get("POSTGRES_DB") or user))
    script = f"dropdb {database} && createdb {database} && {shlex.join(load)}"
    command = shlex.quote(shlex.join(("sh", "-c", script)))
    return (
        "if an init script has already filled the database, the load command must drop it first. Run "
        f"`shoal service update --detach --backup-load {command} {spec['Name']}`, and then resume the restore"
    )
