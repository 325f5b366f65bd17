"""The cron controller runs jobs by their schedules (`cluster.extensions.cron`). Each run is a new execution
of the job."""

from dataclasses import dataclass

import msgspec

from cluster.extensions.cron import LATE, schedule
from cluster.objects import Service, Task
from cluster.seams import Clock
from cluster.states import TaskState
from cluster.system.wall_clock import CHECK_INTERVAL, PastTimes, is_future
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.orchestrator.jobs.job import FAR_AHEAD, is_job, never_ran, next_execution, of_iteration
from manager.orchestrator.jobs.job_outcome import with_problems
from manager.store import Event, Store, Transaction, View


@dataclass(frozen=True)
class Execute(Change):
    """This change starts a job's next execution."""

    service: Service
    at: int

    def apply(self, tx: Transaction) -> None:
        """Write the change, unless the service changed since the decision: that makes a new one."""
        service = tx.get(Service, self.service.id)
        if service is not None and service.version == self.service.version:
            status = next_execution(service, self.at)
            if is_future(status.last_execution, self.at):  # from here on, the schedule follows this clock
                status = msgspec.structs.replace(status, last_execution=self.at)
            new = msgspec.structs.replace(service, job_status=status)
            tx.update(with_problems(tx, service, new, self.at, on_schedule=True))

    def __str__(self) -> str:
        return "the job runs: its time has come"


class PeriodicJobs(Controller):
    """This controller starts cron jobs. A run whose time came without one is made up for once."""

    name = "schedules"
    watches = (Service, Task)

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._past = PastTimes()

    async def reconcile(self) -> int | None:
        """Decide what is due. While any job waits, come back to see whether the clock was set."""
        until = await super().reconcile()
        return None if until is None else min(until, self.clock.monotonic() + CHECK_INTERVAL)

    def clock_was_set(self) -> None:
        """Plan all jobs again. If the clock was behind, their stored times were right after all."""
        super().clock_was_set()
        self._past = PastTimes()
        self.queue(self._wakes)

    def subjects(self, view: View) -> set[str]:
        """Return the jobs with a schedule."""
        return {service.id for service, _ in self.each(view.all(Service), _scheduled)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the cron job that changed, or whose task did."""
        if isinstance(event.object, Service):
            return {event.object.id} if _scheduled(event.object) else set()
        assert isinstance(event.object, Task), "the watch names these kinds"
        if event.object.job_iteration is None:
            return set()
        service = view.get(Service, event.object.service_id)
        return {service.id} if service is not None and _scheduled(service) else set()

    def decide(self, view: View, subject: str) -> Plan:
        """Run the job if a time has come since its last execution."""
        if (service := view.get(Service, subject)) is None:
            self._past.forget(subject)
            return Plan()
        return decide(view, service, self.clock.now(), self._past)


def decide(view: View, service: Service, now: int, past: PastTimes | None = None) -> Plan:
    """Decide whether a job runs now, and when its next time is. `now` in ns."""
    plan, times = Plan(), schedule(service.spec.labels)
    if times is None or not is_job(service) or service.stopped:
        return plan
    last = service.job_status.last_execution if service.job_status else 0
    due, following = times.latest(now), times.following(now)
    plan.wake(following, following - now)
    # A change begins anew: what it was late for before is not made up for.
    since = (past or PastTimes()).past(service.id, max(last, service.updated_at), now)
    if since < last < since + FAR_AHEAD and due == times.latest(last):
        return plan  # the clock was set back, and this time has had its run
    if due <= since or (times.skips_missed and now - due > LATE):
        return plan
    if times.stops_last or not _runs(view, service):
        plan.do(Execute(service, now))
    else:
        plan.notes["schedule"] = "its next run waits for the end of the last one"
    return plan


def _runs(view: View, service: Service) -> bool:
    """Whether a task of the last execution has not ended for good."""
    return not never_ran(service) and any(
        of_iteration(service, task)
        and not task.status.state.terminal
        and task.desired_state <= TaskState.COMPLETE
        for task in view.tasks_of_service(service.id)
    )


def _scheduled(service: Service) -> bool:
    return is_job(service) and schedule(service.spec.labels) is not None
