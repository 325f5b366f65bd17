"""A rollback does not treat migrations as a deployment does, and its plan says so.

A migration is a job that another service waits for with `service_completed_successfully`.
"""

from collections.abc import Callable

from cluster.errors import Conflict
from cluster.extensions.depends_on import COMPLETED, depends_on, whole_name
from cluster.objects import Service
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.jobs.job_outcome import open_failure, present_run, silent_hosts
from manager.orchestrator.snapshot import iteration
from manager.store import View


def _awaited(view: View) -> set[str]:
    return {
        whole_name(service.spec, each.name)
        for service in view.all(Service)
        for each in depends_on(service.spec.labels)
        if each.condition == COMPLETED
    }


def check_lost_runs(now: View, after: View) -> None:
    """Raise Conflict if a rollback starts a migration that may still be running on a node that is down."""
    for name in sorted(_awaited(now) | _awaited(after)):
        old, new = now.by_name(Service, name), after.by_name(Service, name)
        if old is None or new is None or not is_job(old):
            continue
        if (old.id, iteration(old)) != (new.id, iteration(new)) and (hosts := silent_hosts(now, old)):
            raise Conflict(
                f"migration {name} may still be running on node {', '.join(hosts)}, which is not "
                "responding, and the rollback would start another run. When you are sure that the "
                f"migration has stopped, remove it with `shoal service rm {name}`, and then repeat this "
                "command"
            )


def step_notes(now: View, after: View, covers: Callable[[Service], bool]) -> tuple[list[str], list[str]]:
    """Describe the migrations that a rollback runs, and the failed migrations that it does not run."""
    running, failed = [], []
    for name in sorted(_awaited(after)):
        step = after.by_name(Service, name)
        if step is None or not is_job(step) or not covers(step):
            continue
        present = now.get(Service, step.id)
        if present is None or iteration(present) != iteration(step):
            running.append(
                f"{name} is a migration. Unlike a deployment, this rollback updates running services "
                "without waiting for the migration, even if it fails."
            )
        elif (run := present_run(now, present)).active is None and open_failure(present, run):
            hosts = ", ".join(silent_hosts(now, present))
            caution = (
                f" First make sure that it has stopped on {hosts}: it may still run there." if hosts else ""
            )
            failed.append(
                f"Migration {name} has failed, and this rollback does not run it again. To run it, use "
                f"`shoal service update --force {name}`.{caution}"
            )
    return running, failed
