"""The orchestrator's plans consist of these changes to tasks and services."""

from dataclasses import dataclass

from msgspec.structs import replace

from cluster.objects import Service, Task, TaskStatus, UpdateStatus
from cluster.objects.service import Served
from cluster.spec import ServiceSpec
from cluster.states import TaskState, UpdateState
from manager.audit.records import record_own
from manager.controller.plan import Change
from manager.orchestrator.rollout import ended, returned, with_rollout
from manager.orchestrator.snapshot import iteration
from manager.store import Transaction


@dataclass(frozen=True)
class Create(Change):
    """This change creates a task."""

    task: Task
    replaces: Task | None = None

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether a job's task that it replaces has completed, or the job was executed anew."""
        if self.task.job_iteration is None:
            return False
        service = tx.get(Service, self.task.service_id)
        before = tx.get(Task, self.replaces.id) if self.replaces is not None else None
        return (service is not None and iteration(service) != self.task.job_iteration) or (
            before is not None and before.status.state == TaskState.COMPLETE
        )

    def apply(self, tx: Transaction) -> None:
        """Create the task, unless it exists or its service is gone."""
        if tx.get(Task, self.task.id) is None and tx.get(Service, self.task.service_id) is not None:
            tx.create(self.task)

    def __str__(self) -> str:
        place = f"slot {self.task.slot}" if self.task.slot else f"node {self.task.node_id}"
        return f"create a task in {place}, desired {self.task.desired_state.word}"


@dataclass(frozen=True)
class Desire(Change):
    """This change raises a task's desired state."""

    task: Task
    state: TaskState
    reason: str = ""
    """Why it should stop; kept with the task."""
    while_idle: bool = False
    """It was decided because the task serves nobody: if it runs by now, its whole step is not written."""
    not_replaced: bool = False
    evicted: bool = False

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the task has come to run since the decision, which was made because it did not."""
        task = tx.get(Task, self.task.id)
        return self.while_idle and task is not None and task.status.state == TaskState.RUNNING

    def apply(self, tx: Transaction) -> None:
        """Raise the desired state; never lower it."""
        task = tx.get(Task, self.task.id)
        if task is not None and task.desired_state < self.state:
            if not task.stopped_because:
                task = replace(task, stopped_because=self.reason, not_replaced=self.not_replaced)
                task = replace(task, evicted=self.evicted)
            tx.update(replace(task, desired_state=self.state))

    def __str__(self) -> str:
        return f"{self.task.id}: desired {self.state.word}"


@dataclass(frozen=True)
class Observe(Change):
    """This change records a status that the managers conclude themselves (orphaned)."""

    task: Task
    state: TaskState
    at: int
    message: str

    def apply(self, tx: Transaction) -> None:
        """Raise the state; never lower it."""
        task = tx.get(Task, self.task.id)
        if task is not None and task.status.state < self.state:
            status: TaskStatus = replace(
                task.status, state=self.state, timestamp=self.at, message=self.message
            )
            tx.update(replace(task, status=status))

    def __str__(self) -> str:
        return f"{self.task.id}: {self.state.word} ({self.message})"


@dataclass(frozen=True)
class Release(Change):
    """This change releases an orphaned task's addresses."""

    task: Task

    def apply(self, tx: Transaction) -> None:
        """Release the task's addresses, if it still has any."""
        task = tx.get(Task, self.task.id)
        if task is not None and task.networks:
            tx.update(replace(task, networks=()))

    def __str__(self) -> str:
        return f"{self.task.id}: release its addresses"


@dataclass(frozen=True)
class Delete(Change):
    """This change deletes a task that nobody needs any more."""

    task: Task

    def apply(self, tx: Transaction) -> None:
        """Delete the task if it is still there."""
        if tx.get(Task, self.task.id) is not None:
            tx.delete(Task, self.task.id)

    def __str__(self) -> str:
        return f"{self.task.id}: delete"


@dataclass(frozen=True)
class KeepServed(Change):
    """This change notes in a service where its tasks listened, before the last of them is deleted."""

    service: Service
    served: Served

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service is gone."""
        if (service := tx.get(Service, self.service.id)) is not None:
            tx.update(replace(service, served=self.served))

    def __str__(self) -> str:
        return "keep the ports that its tasks served"


@dataclass(frozen=True)
class SetUpdateStatus(Change):
    """This change sets an update's status and, for a rollback, the spec to return to."""

    service: Service
    status: UpdateStatus
    rollback_to: ServiceSpec | None = None

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service changed since the decision: that makes a new decision."""
        service = tx.get(Service, self.service.id)
        if service is None or service.version != self.service.version:
            return
        if self.rollback_to is None:
            rollout = ended(service.spec) if self.status.state is UpdateState.COMPLETED else service.rollout
            tx.update(replace(service, update_status=self.status, rollout=rollout))
            return
        back = returned(replace(service, previous_spec=self.rollback_to), self.status)
        tx.update(back)
        record_own(tx, service, back)

    def __str__(self) -> str:
        return f"update {self.status.state}: {self.status.message}"


@dataclass(frozen=True)
class Promote(Change):
    """This change raises the share of the version on trial."""

    service: Service
    share: str

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service changed since the decision."""
        service = tx.get(Service, self.service.id)
        if service is not None and service.version == self.service.version and service.rollout is not None:
            promoted = with_rollout(service, replace(service.rollout, promoted=self.share))
            tx.update(promoted)
            record_own(tx, service, promoted)

    def __str__(self) -> str:
        return f"promote the canary to {self.share}"
