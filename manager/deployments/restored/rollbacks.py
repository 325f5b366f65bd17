"""Warns when a rollback would run an application on data that lacks the application's migration. Pure.

A restore can bring back data from before a migration job ran. A rollback runs no jobs, so it does not repeat
the migration.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.objects import Deployment, DeploymentStep, Service
from cluster.objects.deployment import DeploymentStatus
from cluster.spec import ContainerSpec, ServiceSpec
from manager.deployments.members import runs_once
from manager.deployments.releases import history
from manager.orchestrator.jobs.job import is_undone
from manager.store import View


def undone_job_warnings(view: View, release: Deployment) -> Iterator[str]:
    """Yield a warning for each job of `release` whose changes to the data were lost in a later restore.

    `release` is the release to which a rollback returns.
    """
    for step in view.steps_of(release.id):
        if step.service and runs_once(step.service) and _lacks_work(view, release, step.service):
            yield (
                f"a restore has undone the changes that job {step.name} made in release {release.number}. A "
                "rollback does not run jobs, so that release may fail on the current data. To run the job "
                "too, deploy that release's files instead"
            )


def _lacks_work(view: View, release: Deployment, job: ServiceSpec) -> bool:
    """Return whether the data lacks the changes that `job` made in `release`, because of a later restore.

    A newer version of the job is assumed to make the same changes again. So the changes count as present if
    such a version was successfully deployed after the restore.
    """
    present = view.by_name(Service, job.name)
    if present is not None and is_undone(present) and _program(present.spec) == _program(job):
        return True
    versions, is_lacking = [_program(job)], False
    for later in reversed(history(view, release.stack)):
        step = _step_of(view, later, job.name) if later.number > release.number else None
        if step is None or step.service is None:
            continue
        if later.policy.is_restore:
            is_lacking = _program(step.service) not in versions
        elif step.changed and step.since:
            versions.append(_program(step.service))
            is_lacking = is_lacking and later.status is not DeploymentStatus.DEPLOYED
    return is_lacking


def _step_of(view: View, release: Deployment, name: str) -> DeploymentStep | None:
    return next((step for step in view.steps_of(release.id) if step.service and step.name == name), None)


def _program(job: ServiceSpec) -> ContainerSpec:
    """Return a job's container spec without its secrets, for comparing versions of the job.

    Secrets do not tell versions apart, because a restore gives the restored version the current secrets.
    """
    return replace(job.task_template.container_spec or ContainerSpec(), secrets=None)
