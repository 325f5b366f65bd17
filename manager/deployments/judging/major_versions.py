"""A plan warns when a database's new image cannot read the files of the old one. Pure."""

from collections.abc import Iterator, Sequence

from cluster.databases.recognition import major_version, tools_of
from cluster.objects import Deployment, DeploymentStep, Service
from manager.data.upgrades import data_of_step, has_new_image, old_image_name
from manager.profile.data import written_data
from manager.profile.service import profile
from manager.store import View

GUIDE = "docs/how-to/databases.md#upgrade-postgresqls-major-version"


def major_version_warnings(view: View, release: Deployment, steps: Sequence[DeploymentStep]) -> Iterator[str]:
    """Yield a warning for each step whose image's tag names another major version on the same data.

    A restore brings the data of its image.
    """
    for step in steps if release.policy.checks_data else ():
        if step.service is None or not has_new_image(step) or not _keeps_data(view, step):
            continue
        if (engine := profile(view, Service(id=step.object_id, spec=step.service)).engine) is None:
            continue
        old, new = (
            major_version(engine, e) for e in (old_image_name(step), step.service.task_template.image)
        )
        if old == new:  # also for engines whose files do not depend on it
            continue
        if old and new:
            yield (
                f"service {step.name} changes from {engine.name} {old} to {new}, which cannot read the "
                f"files of version {old}. Keep version {old}, or move the data with a dump: see {GUIDE}"
            )
        else:
            yield (
                f"service {step.name} gets another image, and only one of the two tags names a major "
                f"version. {engine.name} cannot read the files of another major version. To see the present "
                f"one, run `shoal exec {step.name} {tools_of(engine, step.service).version}`"
            )


def _keeps_data(view: View, step: DeploymentStep) -> bool:
    if step.before is None:
        return bool(step.earlier_image)
    return bool(written_data(view, step.object_id, step.before.spec) & data_of_step(view, step))
