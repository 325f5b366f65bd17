"""Defines the changes to the store that the deployments' controller plans and then writes.

A change is skipped if the store has changed since the planning (its method `overtaken` returns True). A
step's change to its object and the step's own new state are written in one transaction.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from cluster.errors import InvalidArgument, ShoalError
from cluster.objects import Deployment, DeploymentStep, Node, StoreObject
from cluster.objects.deployment import DeploymentStatus, StepState
from cluster.rbac import caller_in
from cluster.values.task_output import with_quote
from manager.controller.plan import Change
from manager.deployments.context import Context, Standing
from manager.deployments.kinds.payloads import without_content
from manager.deployments.steps import kind_of
from manager.rbac import check_changes, record_changes
from manager.rbac.scoped import scoped
from manager.rbac.task_secrets import shown_to, team_of
from manager.stacks.defaults import settle_defaults
from manager.store import Transaction
from manager.store.entry import MAX_BYTES

_MAX_TEXT = 2000
_TAKEN = "a resource that it needs was removed, or is now in use elsewhere"


def _is_stale(tx: Transaction, *objects: StoreObject) -> bool:
    return any(
        (now := tx.get(type(each), each.id)) is None or now.version != each.version for each in objects
    )


@dataclass(frozen=True)
class Write(Change):
    """A change that applies a step with the deploying user's permissions, or undoes the step if `back`."""

    context: Context
    step: DeploymentStep
    back: bool = False

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether to skip this write because the deployment or step has changed since it was planned.

        The write is also skipped if `tx` has already written the step's object, so that every write to an
        object gets its own permission check and audit record. The same goes for the step's `partners`: the
        services with which the step's service exchanges host names or ports.
        """
        ids = {self.step.object_id, *self.step.partners}
        written = any((each := new or old) is not None and each.id in ids for old, new in tx.written())
        return written or _is_stale(tx, self.context.deployment, self.step)

    def apply(self, tx: Transaction) -> None:
        """Apply or undo the step, and store its new state.

        On an error, store only the failure and its reason.
        """
        context, step, caller = self.context, self.step, caller_in(self.context.deployment.caller)
        begin, size = tx.touched, tx.size
        state = StepState.UNDONE if self.back else StepState.APPLIED
        try:
            if self.back:
                kind_of(step).undo(tx, context, step)
            else:
                kind_of(step).apply(scoped(tx, caller), context, step)
                check_changes(tx, caller, begin)
            record_changes(tx, caller, context.rng, begin)
            tx.update(replace(without_content(step), state=state, since=context.now, since_version=tx.index))
            if tx.size - size > MAX_BYTES:
                raise InvalidArgument("its specification is too large to store")
        except ShoalError as error:
            tx.undo()
            hidden = self.back and caller.stacks  # an undo sees all stacks, and a team must not
            text = f"{step.object_kind} {step.name}: {_TAKEN if hidden else error}"
            state = StepState.STUCK if self.back else StepState.FAILED
            tx.update(replace(without_content(step), state=state, error=text[:_MAX_TEXT]))

    def __str__(self) -> str:
        return f"{'undo ' * self.back}{self.step.action} {self.step.object_kind} {self.step.name}"


@dataclass(frozen=True)
class Fail(Change):
    """A change that stores why a step has failed.

    The step becomes FAILED. If the step had been undone, so that the undo is what failed, it becomes STUCK.
    """

    step: DeploymentStep
    standing: Standing

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the step has changed in the store since this write was planned."""
        return _is_stale(tx, self.step)

    def apply(self, tx: Transaction) -> None:
        """Store the failure.

        The failed task's error is copied to the step, because the task may be deleted later.
        """
        state = StepState.STUCK if self.step.state is StepState.UNDONE else StepState.FAILED
        step = replace(without_content(self.step), state=state, error=self.standing.text[:_MAX_TEXT])
        if (task := self.standing.task) is not None:
            node = tx.get(Node, task.node_id)
            status = shown_to(tx, team_of(tx, task), task).status  # the stack's team reads its releases
            error = with_quote(status.error, status.quote)[:_MAX_TEXT]
            step = replace(step, task_id=task.id, node=node.display_name if node else "", task_error=error)
        tx.update(step)

    def __str__(self) -> str:
        return self.standing.text


@dataclass(frozen=True)
class Amend(Change):
    """A change that stores an edited deployment or step. `summary` describes the edit."""

    edited: Deployment | DeploymentStep
    summary: str

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the deployment or step has changed in the store since this write was planned."""
        return _is_stale(tx, self.edited)

    def apply(self, tx: Transaction) -> None:
        """Store the edited deployment or step."""
        tx.update(self.edited)

    def __str__(self) -> str:
        return self.summary


@dataclass(frozen=True)
class SetStatus(Change):
    """A change that sets a deployment's status and message."""

    deployment: Deployment
    status: DeploymentStatus
    message: str
    now: int

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the deployment has changed since this write was planned, as by being cancelled."""
        return _is_stale(tx, self.deployment)

    def apply(self, tx: Transaction) -> None:
        """Store the status.

        If the deployment ends, also store the end time, and whether the stack now uses the safe defaults.
        """
        new = replace(self.deployment, status=self.status, message=self.message[: 4 * _MAX_TEXT])
        tx.update(new if self.status.active else replace(new, ended_at=new.ended_at or self.now, digest=""))
        if not self.status.active:
            settle_defaults(tx, new, self.status)

    def __str__(self) -> str:
        return f"release {self.deployment.number}: {self.status}"


@dataclass(frozen=True)
class Trim(Change):
    """A change that deletes an old release or step, or replaces a step with the smaller copy `new`."""

    old: Deployment | DeploymentStep
    new: DeploymentStep | None = None

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the release or step has changed in the store since this write was planned."""
        return _is_stale(tx, self.old)

    def apply(self, tx: Transaction) -> None:
        """Delete `old`, or store `new` in its place."""
        if self.new is None:
            tx.delete(type(self.old), self.old.id)
        else:
            tx.update(self.new)

    def __str__(self) -> str:
        return f"trim {self.old.kind} {self.old.id}"
