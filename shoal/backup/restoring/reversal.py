"""Fetches the leader's plans for aborting or undoing a restore, and describes the outcome of either."""

from collections.abc import Collection
from urllib.parse import urlencode

import msgspec

from cluster.engine_json import Json
from cluster.errors import NotFound
from cluster.objects.restore import NO_RESTORE, Restore, StepKind, undo_command
from manager.restores.origins import can_be_undone
from manager.restores.undo_plan import Plan
from shoal.backup.node import Manager
from shoal.backup.restoring.run import PRIVATE, read_restore, write_restore


async def reverse(proxy: Manager, runner: str) -> Plan:
    """Ask the leader to turn the unfinished restore into its abort, and return the plan for that abort.

    The result's `restore` field has the steps that put back the replaced data and specs, or is None if
    nothing can be put back. `runner` is the node id of the manager that will execute those steps. Raises
    ShoalError.
    """
    if await read_restore(proxy) is None:
        raise NotFound(NO_RESTORE)
    return msgspec.convert(await proxy.call("POST", f"{PRIVATE}/reversal", {"runner": runner}), Plan)


async def plan_undo(proxy: Manager, name: str) -> Plan:
    """Return the leader's plan for undoing a finished restore. Raises ShoalError.

    `name` is a restore's id, or a stack's name for the last restore of that stack.
    """
    return msgspec.convert(await proxy.call("GET", f"{PRIVATE}/undo-plan?{urlencode({'name': name})}"), Plan)


async def end_as_is(proxy: Manager) -> Json:
    """End the unfinished restore without putting anything back.

    The returned outcome warns of the replaced volumes.
    """
    if (restore := await read_restore(proxy)) is None:
        raise NotFound(NO_RESTORE)
    await write_restore(proxy, restore.run, None)
    volumes = [step for step in restore.steps if step.kind is StepKind.VOLUME]
    restored = [step for step in volumes if step.done and not step.is_given_up]
    restored += (step for step in restore.steps if step.kind is StepKind.PUT_BACK and not step.done)
    unsure = [step for step in volumes if not step.done and (step.stamp or restore.origin is None)]
    warnings = [
        f"these volumes {state} the restored data: {', '.join(sorted({s.target or s.name for s in steps}))}. "
        "`shoal volume ls --set-aside` lists the earlier data"
        for state, steps in (("keep", restored), ("may have", unsure))
        if steps
    ]
    if (origin := restore.returns_to or restore.origin) is not None and origin.stacks:
        warnings.append(f"{restore.subject} may keep the restored definitions of its services")
    outcome: Json = {"AbsentNodes": [], "Errors": [], "Warnings": warnings}
    return outcome | {"Services": sorted(restore.held), "Reverses": "abort"} | _undo_command(restore)


def with_reversal_fields(outcome: Json, restore: Restore) -> Json:
    """Return a restore's API result `outcome`, extended by the fields about undoing and aborting.

    If `restore` has finished and can be undone, the command that undoes it is added. If `restore` is itself
    an abort or undo of another restore, the result also lists the volumes whose old data was not put back.
    """
    if outcome.get("Restored"):
        outcome = outcome | _undo_command(restore)
    if restore.returns_to is None:
        return outcome
    steps = [step for step in restore.steps if step.kind is StepKind.PUT_BACK]
    absent = [
        f"volume {step.name} can't be put back while its node {step.host} is down. Start {step.host}, and "
        + ("it is put back by itself" if restore.awaits_nodes else "run `shoal restore resume`")
        for step in steps
        if not step.done and step.host in outcome["AbsentNodes"]
    ]
    if absent:
        absent[-1] += f". Only {lost_node_advice(restore, outcome['AbsentNodes'])}"
    left = sorted({step.name for step in steps if step.is_given_up})
    return outcome | {
        "Reverses": "abort" if restore.aborts else "undo",
        "AbsentNodes": [],  # no other node can take the place of the one with the copy
        "Errors": [*outcome["Errors"], *absent],
        "Continues": restore.awaits_nodes,
        "VolumesNotPutBack": left,
        "Services": sorted({name for step in steps for name in step.services}) if left else [],
    }


def lost_node_advice(restore: Restore, absent: Collection[str]) -> str:
    """Return advice on how to finish a restore if the `absent` nodes that it waits for are lost for good."""
    if restore.returns_to is None:
        return (
            "if a node is lost for good, `shoal restore resume --node OLD=NEW` restores its data onto "
            "another, and `shoal restore abort` aborts the restore"
        )
    names = sorted({step.name for step in restore.steps if not step.done and step.host in absent})
    return (
        f"if {', '.join(absent)} is lost for good, run `shoal restore resume "
        f"{' '.join(f'--without {name}' for name in names)}`. The earlier data of {', '.join(names)} is then "
        "never put back, and may stay replaced even if the node returns"
    )


def _undo_command(restore: Restore) -> Json:
    return {"Undo": undo_command(restore.origin.stamp)} if restore.origin and can_be_undone(restore) else {}
