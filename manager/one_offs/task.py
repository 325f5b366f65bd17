"""Makes a one-off's task from its service. Pure."""

from msgspec.structs import replace

from cluster.extensions import live_migration
from cluster.extensions.container import label
from cluster.extensions.readiness import PREFIX as READINESS
from cluster.objects import Endpoint, OneOff, Service, Task
from cluster.protocol.one_offs import RunRequest
from cluster.spec import ContainerSpec, DriverConfig, HealthConfig, Placement, RestartPolicy
from cluster.states import RestartCondition, TaskState
from cluster.template import escaped
from cluster.validation.container import check_container
from manager.one_offs.rehearsing import for_rehearsal
from manager.one_offs.restoring import for_restore
from manager.one_offs.upgrading import for_side, isolated, upgrade_of
from manager.one_offs.volumes import with_volumes
from manager.orchestrator.snapshot import TaskFactory
from manager.store import View

_NOT_FOR_ONE_OFFS = (READINESS, live_migration.LABEL, label("post-start"), label("pre-stop"))


def one_off_task(
    view: View, factory: TaskFactory, service: Service, wanted: RunRequest, user: str, now: int
) -> tuple[Task, list[str]]:
    """Return the task, and what its user should know of its volumes. Raises ShoalError."""
    upgrade = upgrade_of(view, service) if wanted.for_restore and wanted.upgrade else None
    if upgrade is not None:
        service, wanted = for_side(upgrade, service, wanted)
    if (good := service.last_good) is not None:  # most tasks still run the version before the canary
        service = replace(service, spec=good.spec, registry_auth=good.registry_auth)
    model = factory.new_task(service, now, because=f"{user or 'a user'} runs a one-off command")
    container = _container(model.spec.container_spec or ContainerSpec(), wanted)
    check_container(container, service.spec.labels)
    spec = replace(
        model.spec,
        container_spec=container,
        log_driver=DriverConfig(name="none"),  # at most, its node keeps a private log
        restart_policy=RestartPolicy(condition=RestartCondition.NONE),
        placement=replace(model.spec.placement or Placement(), max_replicas=0),
        networks=[replace(each, aliases=None) for each in model.spec.networks or ()] or None,
    )
    task = replace(
        model,
        one_off=OneOff(user=user, window=(wanted.height, wanted.width), for_restore=wanted.for_restore),
        spec=spec,
        spec_version=0,
        service_labels={k: v for k, v in model.service_labels.items() if not k.startswith(_NOT_FOR_ONE_OFFS)},
        desired_state=TaskState.COMPLETE,
        endpoint=Endpoint(),
        job_iteration=None,
        held=False,
        trace="",
    )
    if upgrade is not None:
        task, notes = with_volumes(view, service, task, wanted, now)
        return isolated(task, upgrade), notes
    if wanted.for_restore:
        task = for_restore(view, task, wanted.slot)
    if wanted.rehearsal:
        task = for_rehearsal(view, task)
    return with_volumes(view, service, task, wanted, now)


def _container(container: ContainerSpec, wanted: RunRequest) -> ContainerSpec:
    """As with `docker run`, a command goes to the entrypoint, and a new entrypoint drops the old command."""
    given = [text.partition("=") for text in wanted.env]
    names, own = {name for name, _, _ in given}, [name + sign + escaped(value) for name, sign, value in given]
    return replace(
        container,
        command=list(wanted.entrypoint) or container.command,
        args=list(wanted.command) if wanted.command or wanted.entrypoint else container.args,
        env=[*(text for text in container.env or () if text.partition("=")[0] not in names), *own],
        user=wanted.user or container.user,
        dir=wanted.working_dir or container.dir,
        tty=wanted.tty,
        open_stdin=True,
        healthcheck=HealthConfig(test=["NONE"]),
    )
