"""The operator types commands as Shoal prints them. The real command line parses them.

A command that gives rows up tells the ledger which data the person has chosen, by what the advice promises.
"""

import shlex
from typing import Any

import click

from cluster.api.restore import VolumeRequest
from cluster.errors import Unavailable
from cluster.objects import Task
from cluster.volumes.local_data import SET_ASIDE
from shoal.backup.restoring.restorer import Restorer
from shoal.cli.main import shoal
from tests.simulator.recovery.ledger import NO_ROWS, TABLE, latest, parse_rows, rows_in
from tests.simulator.recovery.programs import Archive
from tests.simulator.recovery.world import RecoveryWorld
from tests.simulator.world import Violation

STACK, SERVICE = "shop", "shop_db"


def parse(line: str) -> tuple[str, dict[str, Any]]:
    """Return a command's words, such as "volume_abandon", and the parameters that were typed for it."""
    command, context, words = shoal, None, []
    name, *arguments = shlex.split(line)
    while isinstance(command, click.Group):
        context = click.Context(command, context, name)
        arguments = click.Command.parse_args(command, context, arguments)
        name, command, arguments = command.resolve_command(context, arguments)
        words.append(name)
    context = command.make_context(name, arguments, context)
    typed = click.core.ParameterSource.COMMANDLINE
    return "_".join(words), {
        key: value
        for key, value in context.params.items()
        if value and context.get_parameter_source(key) is typed
    }


class Terminal:
    """Each command is a method. A command or flag that has none fails the run."""

    def __init__(self, world: RecoveryWorld) -> None:
        self._world, self._daemon, self._call = world, world.daemon, world.daemon.proxy.call
        self._piped = b""
        self.advice = ""
        """The operator has read this last."""

    async def type(self, line: str) -> None:
        """Run a command or a pipeline. Raises ShoalError."""
        self._world.story.note("operator", f"$ {line}")
        for command in line.split(" | "):
            try:
                words, parameters = parse(command)
            except click.ClickException as error:
                raise Violation(f"`{command}` can't be typed: {error}") from error
            if not hasattr(self, f"_{words}"):
                raise Violation(f"`{command}` is advised, which the simulated operator does not know")
            await getattr(self, f"_{words}")(**parameters)

    async def _volume_abandon(self, sources: tuple[str, ...], node: str = "", to: str = "") -> None:
        (volume,) = sources
        holder = to or (node if "with whatever is there now" in self.advice else "")
        self._world.ledger.chosen = {rows_in(self._world.named(holder).folder(volume)) if holder else NO_ROWS}
        await self._call("POST", "/shoal/data/abandon", {"Sources": sources, "Node": node, "To": to})

    async def _restore_volume(
        self, name: str, node: tuple[str, ...] = (), from_node: str | None = None, force: bool = False
    ) -> None:
        # The backup may also have copies that were given up. A person means the one that the service used.
        parts = (each for each in self._daemon.backups[-1].volumes if each.name == name)
        archives = (Archive.decode(self._daemon.repository.contents[each.stored.snapshot]) for each in parts)
        tables = [parse_rows(each.files.get(TABLE, b"")) for each in archives]
        self._world.ledger.chosen = {latest(tables)}
        nodes = {old: new for old, _, new in (each.rpartition("=") for each in node)}
        restorer = Restorer(self._daemon, lambda line: self._world.story.note("restore", line))
        outcome = await restorer.volume(name, VolumeRequest(nodes=nodes, from_node=from_node, force=force))
        if outcome["Errors"] or outcome["AbsentNodes"]:
            raise Unavailable(f"the restore is not finished: {outcome}")

    async def _volume_export(self, name: str, node: str = "") -> None:
        self._piped = await self._daemon.export_volume(name, node)
        if SET_ASIDE.fullmatch(name):  # any other export is advised as one of the present data
            self._world.ledger.chosen = {rows_in(self._world.named(node).folder(name))}

    async def _volume_import(self, name: str, force: bool = False, **query: str) -> None:
        query |= {"force": "1"} if force else {}
        await self._daemon.import_volume(name, self._piped, query)

    async def _compose_stop(self, names: tuple[str, ...]) -> None:
        for name in names:
            await self._call("POST", f"/shoal/services/{STACK}_{name}/stop")
        await self._world.until(self._have_tasks_ended, 60, "the end of the stopped tasks")

    def _have_tasks_ended(self) -> bool:
        return not self._world.server() and all(
            task.status.state.terminal or not self._world.is_up(task.node_id)
            for task in self._world.view.all(Task)
        )

    async def _compose_start(self, names: tuple[str, ...]) -> None:
        for name in names:
            await self._call("POST", f"/shoal/services/{STACK}_{name}/start")

    async def _node_update(self, name: str, availability: str) -> None:
        stored = await self._call("GET", f"/nodes/{name}")
        path = f"/nodes/{stored['ID']}/update?version={stored['Version']['Index']}"
        await self._call("POST", path, stored["Spec"] | {"Availability": availability})
