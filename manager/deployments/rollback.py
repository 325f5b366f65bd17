"""Builds the request for `shoal rollback`: a new deployment of the specs of an earlier release. Pure.

A rollback runs no jobs, because running a migration's old version would not undo the new version's work.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import asdict, replace

from cluster.api.deployments import WantedRelease, WantedService, WantedStack
from cluster.errors import FailedPrecondition, NotFound
from cluster.extensions.depends_on import Dependency
from cluster.objects import Deployment, DeploymentStep, Network
from cluster.objects.deployment import DeploymentStatus, StepAction, StepKind
from cluster.spec import ContainerSpec, NetworkSpec, ReplicatedMode, ServiceMode, ServiceSpec
from manager.deployments import expiry
from manager.deployments.changes import undone_between_releases
from manager.deployments.database_upgrades import is_before_upgrade
from manager.deployments.kinds.networks import is_remade
from manager.deployments.kinds.services import way_back
from manager.deployments.members import runs_once
from manager.deployments.one_off_jobs import is_never_undone, kept_running
from manager.deployments.releases import history, last_good, services_of
from manager.deployments.restored.rollbacks import undone_job_warnings
from manager.orchestrator.jobs.job import is_job
from manager.planning.comparison import listed, printable
from manager.store import View

_WHOLE = (DeploymentStatus.DEPLOYED, DeploymentStatus.CRASHING, DeploymentStatus.CANARY)


class Rollback(NamedTuple):
    """A prepared rollback: the target `release`, its `steps`, and the `wanted` stack to deploy.

    `irreversible` has messages about what the rollback cannot revert, such as the data in volumes.
    """

    release: Deployment
    steps: Sequence[DeploymentStep]
    wanted: WantedStack
    irreversible: list[str]
    warnings: Sequence[str] = ()


def rollback(view: View, stack: str, asked: WantedRelease) -> Rollback:
    """Prepare, but do not start, a rollback to the release in `asked`, or else to the last good release.

    Raises NotFound if the release does not exist, and FailedPrecondition if no rollback to it is possible.
    """
    releases = history(view, stack)
    release = _target_release(view, releases, stack, asked.release)
    steps = view.steps_of(release.id)
    if not steps:
        raise FailedPrecondition(
            f"release {release.number} is too old to roll back to. Deploy that release's files again"
        )
    later = [
        (each, step) for each in releases if each.number > release.number for step in view.steps_of(each.id)
    ]
    # A service's first run shows that it is a one-off job, so its first release did not know that.
    jobs = {each.spec.name for each in services_of(view, stack) if is_never_undone(view, each)}
    jobs -= {step.name for step in steps if step.name in jobs and kept_running(view, step)}
    # Conversely, a release may have taken a server or a worker for a job.
    lasting = {each.spec.name for each in services_of(view, stack) if not is_job(each)} - jobs
    steps = [
        replace(step, one_way=False) if step.name in lasting and _has_lasting_mode(step) else step
        for step in steps
    ]
    added = {
        step.name for _, step in later if _deploys_lasting_service(step) and step.action is StepAction.CREATE
    } - jobs
    steps = [*steps, *_steps_for_omitted(steps, [step for _, step in later])]
    services = [step for step in steps if _deploys_lasting_service(step) and step.name not in jobs]
    request = {key: value for key, value in asdict(asked).items() if key != "release"}
    wanted = WantedStack(
        services=[_wanted(step, stack) for step in services],
        networks=[step.network for step in steps if step.network and step.action is not StepAction.REMOVE],
        prune=True,
        spare=[each.spec.name for each in services_of(view, stack) if each.spec.name not in added],
        defaults="safe" if release.safe else "plain",
        commit=release.commit,
        commit_time=release.commit_time,
        subject="" if release.policy.is_restore else release.subject,  # a rollback restores no backup
        expires=expiry.as_wanted(view, stack),
        **request,
    )
    ran = {
        step.name: each.number
        for each, step in reversed(later)
        if (step.one_way or step.name in jobs) and step.service and step.since and step.changed
        if step.name not in lasting or not _has_lasting_mode(step)
    }
    irreversible = [
        f"job {name} ran in release {number}. Its changes to the data remain, and it is not run again"
        for name, number in sorted(ran.items())
    ]
    for network in wanted.networks:
        present = view.by_name(Network, network.name)
        if (
            present is not None
            and _subnets(present.spec)
            and not _subnets(network)
            and not is_remade(present, network)
        ):
            subnets = ", ".join(_subnets(present.spec))
            irreversible.append(
                f"network {network.name} keeps subnet {subnets}, because the target release specifies no "
                "subnet"
            )
    mounts = (mount for each in wanted.services for mount in each.spec.task_template.mounts)
    if any(mount.type != "tmpfs" and not mount.read_only for mount in mounts):
        irreversible.append("the data in volumes stays as it is now")
    warnings = [*undone_job_warnings(view, release), *_outside_warnings(view, services, later)]
    return Rollback(release, steps, wanted, irreversible, warnings)


def _outside_warnings(
    view: View, services: Sequence[DeploymentStep], later: Sequence[tuple[Deployment, DeploymentStep]]
) -> list[str]:
    """Return a warning, in a list, if the rollback also reverts changes that were made outside any release.

    An example is a change by `docker stack deploy`. The list is empty if there are no such changes.
    """
    since: dict[str, list[DeploymentStep]] = {}
    for _, step in reversed(later):
        if step.object_kind is StepKind.SERVICE:
            since.setdefault(step.name, []).append(step)
    undone = [
        f"{step.name} ({listed(keys)})"
        for step in services
        if (keys := undone_between_releases(view, step, since.get(step.name, ())))
    ]
    if not undone:
        return []
    last = later[0][0]
    text = (
        "this rollback also undoes changes made outside of releases, for example with docker: "
        f"{listed(undone)}. To return to the state just before release {last.number} instead, run `shoal "
        f"rollback --stack {last.stack} --to {last.created_version - 1}`"
    )
    return [printable(text)]


def _subnets(spec: NetworkSpec) -> list[str]:
    return [each.subnet for each in (spec.ipam.config if spec.ipam else None) or () if each.subnet]


def _steps_for_omitted(
    steps: Sequence[DeploymentStep], later: Sequence[DeploymentStep]
) -> list[DeploymentStep]:
    """Return extra steps that revert the services, secrets and configs missing from the target release.

    The target release may list only some objects, but a rollback reverts the whole stack. Each extra step
    describes its object as it was before a later release first changed the object. `steps` belong to the
    target release, and `later` are the steps of later releases, newest first.
    """
    first = {(step.object_kind, step.name): step for step in later if step.changed and step.since}
    for step in steps:
        first.pop((step.object_kind, step.name), None)
    services = [
        replace(step, service=way_back(step.before).spec, waits=())
        for step in first.values()
        if step.before is not None
    ]
    payloads = (step for step in first.values() if step.object_kind in (StepKind.SECRET, StepKind.CONFIG))
    return [*services, *(replace(step, object_id=step.old_id) for step in payloads if step.old_id)]


def _target_release(view: View, releases: Sequence[Deployment], stack: str, number: int) -> Deployment:
    if not number:
        if (good := last_good(releases)) is None:
            raise FailedPrecondition(
                f"stack {stack} has no earlier good release. `shoal history --stack {stack}` lists the "
                "revisions of its services"
            )
        return good
    release = next((each for each in releases if each.number == number), None)
    if release is not None and release.status in _WHOLE:
        return release
    advice = f"`shoal releases --stack {stack}` lists the releases"
    if (good := last_good(releases)) is not None and not is_before_upgrade(view, good):
        advice += (
            f", and `shoal rollback --stack {stack} --release {good.number}` returns to the last good one"
        )
    if release is None:
        raise NotFound(f"stack {stack} has no release {number}. {advice}")
    raise FailedPrecondition(
        f"cannot roll back to release {number}, which was never fully deployed: its status is "
        f"{release.status}. {advice}"
    )


def _has_lasting_mode(step: DeploymentStep) -> bool:
    return step.service is not None and not (step.migration or runs_once(step.service))


def _deploys_lasting_service(step: DeploymentStep) -> bool:
    """Return whether a step deploys a long-running service, and so is repeated by a rollback to its release.

    The result is False for a removal, for a step that is never undone (such as a job's), and for a step that
    only gives new secrets or configs to a service outside the deployment.
    """
    return (
        step.object_kind is StepKind.SERVICE and bool(step.service) and not step.one_way and not step.follows
    )


def _wanted(step: DeploymentStep, stack: str) -> WantedService:
    assert step.service is not None
    spec = _by_names(step.service, step.network_names)
    if step.keeps_scale:
        spec = replace(spec, mode=ServiceMode(replicated=ReplicatedMode()))
    waits = (
        Dependency(w.name.removeprefix(f"{stack}_"), w.condition, required=w.required) for w in step.waits
    )
    return WantedService(spec=spec, depends_on=",".join(map(str, waits)), no_start=step.no_start)


def _by_names(spec: ServiceSpec, networks: dict[str, str]) -> ServiceSpec:
    """Return a copy of a stored spec that refers to networks, secrets and configs by name instead of by id.

    Those objects may have been recreated with new ids. `networks` maps network ids to names.
    """
    template = spec.task_template
    container = template.container_spec or ContainerSpec()
    container = replace(
        container,
        secrets=container.secrets and [replace(each, secret_id="") for each in container.secrets],
        configs=container.configs and [replace(each, config_id="") for each in container.configs],
    )
    attached = template.networks and [
        replace(each, target=networks.get(each.target, each.target)) for each in template.networks
    ]
    return replace(spec, task_template=replace(template, container_spec=container, networks=attached))
