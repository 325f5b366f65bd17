"""Executes the steps that undo a restore, and the step that deletes a volume's set-aside data.

A restore keeps the data that it replaces as a set-aside copy. Undoing the restore puts back that data, and
the services' earlier specs. These steps need no repository, and are safe to repeat.
"""

from collections.abc import Callable

from cluster.engine_json import Json
from cluster.errors import Conflict, NotFound, ShoalError
from cluster.objects.restore import RestoreStep
from cluster.volumes.backup import VolumeTarget
from cluster.volumes.replicated import DRIVER
from cluster.volumes.set_aside import copy_name
from shoal.backup.node import Manager, ThisNode
from shoal.backup.restoring.parts import tell_set_aside
from shoal.backup.restoring.planner import PLAN_SECONDS
from shoal.backup.restoring.run import PRIVATE, AbsentNode, Replaced
from shoal.backup.restoring.stack import await_writes
from shoal.backup.volumes import discard, put_back

_ATTEMPTS = 5
"""How often to try restoring the specs.

A conflict arises if the aborted restore's release still updates services.
"""


async def put_volume_back(
    swarm: ThisNode, step: RestoreStep, node: Json | None, report: Callable[[str], None]
) -> Replaced:
    """Undo the restore of a volume, by putting its set-aside data back in place. Raises ShoalError."""
    assert step.copy is not None
    if step.copy.node_id and node is None:
        raise AbsentNode(step.host)
    report(f"putting back volume {step.name}" + (f" on {step.host}" if step.host else ""))
    target = VolumeTarget(
        name=step.name,
        driver="local" if step.copy.node_id else DRIVER,
        hostname=step.host,
        node_id=step.copy.node_id,
        stamp=step.stamp,
    )
    done = await put_back(swarm, target, step.copy)
    for warning in done.warnings:
        report(f"warning: {warning}")
    if done.unchanged:
        report(f"volume {step.name} had not been replaced")
    # No node is returned, as claims and tasks go back to the origin instead of following this step.
    return Replaced("", await tell_set_aside(done, step.name, step.host, "displaced", report))


async def put_specs_back(proxy: Manager, stack: str, report: Callable[[str], None]) -> None:
    """Give a stack's services the specs that they had before a restore. Raises ShoalError."""
    path = f"/shoal/stacks/{stack}/deployments"
    for attempts_left in reversed(range(_ATTEMPTS)) if stack else ():
        if (wanted := await proxy.call("GET", f"{PRIVATE}/specs/{stack}")) is None:
            return
        try:
            await await_writes(
                proxy, path, await proxy.call("POST", path, wanted, timeout=PLAN_SECONDS), report
            )
        except ShoalError as error:
            if error.status != Conflict.status or not attempts_left:
                raise
        else:
            return


async def discard_copy(swarm: ThisNode, step: RestoreStep, report: Callable[[str], None]) -> None:
    """Delete `step.copy`, a copy of a volume's old data that an earlier test restore (drill) set aside.

    Only the latest drill's copy is kept. A failure is reported as a warning, not raised.
    """
    assert step.copy is not None
    name = copy_name(step.name, step.copy.stamp) if step.copy.node_id else f"{step.copy.stamp} of {step.name}"
    try:
        await discard(swarm, step.name, step.copy)
    except ShoalError as error:
        if error.status != NotFound.status:
            report(f"warning: the copy {name} was not deleted: {error}. See `shoal volume ls --set-aside`")
    else:
        report(f"deleted the copy {name}")
