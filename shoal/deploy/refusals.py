"""Deployments and rollbacks refuse a plan that would part a service from its data, or stop it for good."""

from collections.abc import Mapping

from cluster.api.deployments import Preview
from cluster.errors import Conflict
from cluster.volumes.empty_volumes import FLAG
from shoal.cli.obstacles import Obstacles
from shoal.cli.typed_command import shoal_line
from shoal.client.answers import PlanJson, PlannedJson
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine
from shoal.compose.syntax.node import ComposeError, Node
from shoal.stack.refusals import has_volume

_MAX_UNPLACED = 10


def check_plan(engine: Engine, plan: PlanJson, external: Mapping[str, Node], *, allow_empty: bool) -> None:
    """Raise one error for all: Conflict, or ComposeError if an `external` volume is not found."""
    obstacles = Obstacles()
    if not allow_empty:
        for name in plan.get("UnknownVolumes", ()):
            if name in external and not _manager_has(engine, name):
                text = (
                    f"volume {name!r} is declared as external, but could not be found. Correct the name, or "
                    f"create it with `{shoal_line('volume', 'create', name)}`. The managers cannot detect a "
                    "volume on another node if it is empty or is mounted from a file server"
                )
                obstacles.add(ComposeError(external[name], text).unless(FLAG))
        for loss in (*plan.get("EmptyVolumes", ()), *plan.get("UnreachedVolumes", ())):
            obstacles.add(Conflict(loss["Message"]).unless(FLAG))
    note_stops(obstacles, plan)
    obstacles.check()


def note_stops(obstacles: Obstacles, plan: PlanJson) -> None:
    """Note each service that would lose a running task to a replacement that gets no node."""
    for service in plan["Services"] if plan["Complete"] else ():
        if reason := _stopped(service):
            removal = shoal_line("service", "rm", service["Name"])
            advice = (
                "Nothing was changed. If a node is down, try again when it is back. Otherwise free up "
                "resources or change the placement. As a last resort, stop all the service's tasks by "
                f"removing it with `{removal}`; a failed deployment would not bring it back"
            )
            obstacles.add(Conflict(f"{reason}. {advice}"))


def unplaced_warnings(plan: PlanJson) -> list[str]:
    """Return a plan's lines about the tasks that would fit on no node."""
    lines = dict.fromkeys(
        f"Warning: a task of {service['Name']} would not fit on any node: {each['Reason']}."
        for service in plan["Services"]
        if service["Action"] != "keep"
        for each in service["Unplaced"]
        if not each["Waits"]
    )
    return list(lines)[:_MAX_UNPLACED]


def note_preview(obstacles: Obstacles, preview: Preview, *, allow_empty: bool) -> None:
    """Note what the managers have against the stack as a whole, and the data that it would lose."""
    obstacles.add_reported(preview.obstacles)
    if not allow_empty:
        obstacles.add(*(Conflict(each.message).unless(FLAG) for each in preview.empty_volumes))


def _manager_has(engine: Engine, name: str) -> bool:
    try:
        return has_volume(engine, name)
    except EngineError as error:
        if error.status != 403:  # a user of single stacks may not list a node's volumes
            raise
        return False


def _stopped(service: PlannedJson) -> str:
    """Say why a running task would be stopped for one that gets no node; "" if none would."""
    slots = {each["Slot"] for each in service["Stops"]}
    for each in service["Unplaced"]:
        if each["Slot"] in slots and not each["Waits"] and not each["Instead"]:
            return (
                f"service {service['Name']} would stop a running task, but its replacement would not fit on "
                f"any node: {each['Reason']}"
            )
    return ""
