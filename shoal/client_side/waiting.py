"""A deployment waits here for its services, and reports why one will never be ready."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace

from cluster.errors import ShoalError
from shoal.client.answers import ExplanationJson, TaskJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import had_container, log_tail, naming_removal, nodes_by_id, service_and_tasks
from shoal.client.stacks.deployments import HICCUP_SECONDS
from shoal.client.task_ends import failure_text, may_still_run, mode_of
from shoal.client_side.conditions import Progress, progress
from shoal.stack.live_runs import silent_hosts


class Hopeless(ShoalError):
    """A service that the deployment waits for will never meet its condition.

    `service` is its name within the stack, if it is a dependency. The error reads `reason`, then `log`.
    """

    def __init__(self, message: str, service: str = "", log: str = "") -> None:
        super().__init__(message + log)
        self.reason, self.service = message, service


@dataclass(frozen=True)
class Waiter:
    """A waiter polls the engine; `timeout` is the seconds that each wait may take."""

    engine: Engine
    timeout: float
    interval: float
    tell: Callable[[str], None]
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep

    def until(self, who: str, what: str, look: Callable[[], Progress]) -> Progress:
        """Return the progress once it is met or hopeless. Raises ShoalError after the timeout."""
        began = self.clock()
        deadline, told = began + self.timeout, False
        while True:
            hiccup = False
            try:
                now = look()
            except ShoalError as error:
                if error.status < 500 or isinstance(error, Hopeless):
                    raise
                now = Progress(False, str(error))  # as at a change of leader
                hiccup = self.clock() - began < HICCUP_SECONDS
            if now.met or now.hopeless:
                return now
            if not told and not hiccup:
                self.tell(f"{who}: waits for {what}: {now.text}")
                told = True
            if self.clock() > deadline:
                raise ShoalError(
                    f"{who} waited {self.timeout:.0f} s for {what}: {now.text}. Changes made so far are "
                    "kept. Run the same command to resume"
                )
            self.sleep(self.interval)

    def progress(self, name: str, service_id: str, condition: str) -> Progress:
        """Return a service's progress towards a condition now. Raises NotFound if it was removed."""
        with naming_removal(name):
            service, tasks = service_and_tasks(self.engine, service_id)
        now = progress(condition, service, tasks)
        if now.failed is not None and may_still_run(now.failed):
            nodes = nodes_by_id(self.engine)
            text = failure_text(service, now.failed, nodes)
            return replace(now, text=f"{text}, and then repeat this command")
        if now.met or "GlobalJob" not in mode_of(service):
            return now
        if tasks:
            hosts = silent_hosts(self.engine, list(filter(may_still_run, tasks)))
            return replace(now, text=f"{now.text}; no answer from {hosts}") if hosts else now
        with naming_removal(name):
            report: ExplanationJson = self.engine.get(f"/shoal/services/{service_id}/explain")
        why = " ".join(report["Why"]).removesuffix(".")
        text = f"{now.text}. {why}" if why else now.text
        return replace(now, text=text, hopeless=now.hopeless or bool(report.get("NoNode")))

    def last_lines(self, task: TaskJson | None) -> str:
        """Return the end of a task's log, to be appended to an error; "" if the task never had a
        container."""
        if task is None or not had_container(task):
            return ""
        try:
            lines = log_tail(self.engine, task)
        except ShoalError as error:
            return f"\nIts log can't be read: {error}"
        return "\n  ".join(["\nIts last log lines:", *lines]) if lines else "\nIts log is empty."
