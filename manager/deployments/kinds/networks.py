"""Implements the steps that create a network, update it in place, or recreate it with new settings.

A network is recreated in one transaction, which also moves its services to the new network. So no service is
ever without its network, and the new network can reuse the old subnet. The services' tasks are then replaced
all at once, because tasks on the old network cannot reach those on the new one.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.errors import Conflict, FailedPrecondition
from cluster.extensions.depends_on import HEALTHY
from cluster.ids import new_id
from cluster.objects import DeploymentStep, Network, Node, Service, Task, UpdateStatus
from cluster.objects.deployment import Stage, StepAction, StepKind, StepState
from cluster.spec import NetworkSpec, ServiceSpec
from cluster.states import TaskState, UpdateState
from cluster.validation.specs import check_network
from manager.admission.networks import add_network, comparable
from manager.deployments.context import DONE, Context, Standing
from manager.failover.awaited import on_down_node
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.readiness import readiness
from manager.orchestrator.snapshot import update_paused
from manager.planning.comparison import compared, keys_of, listed
from manager.rbac.scoped import unscoped
from manager.store import Transaction, View
from manager.store.tables import stack_of

MAX_SERVICES = 60
"""The most services that a network may have to be recreated.

They and their audit records must fit one write.
"""
_RENAME = (
    "rename the network in the Compose file, so that each service moves to the new network when it is updated"
)


def draft(tx: Transaction, context: Context, spec: NetworkSpec) -> DeploymentStep:
    """Return the step that creates, keeps, updates or recreates the wanted network.

    Raises Conflict if the existing network differs from `spec` and the stack may not change it. A stack may
    change only its own networks, and never an ingress network.
    """
    old = tx.by_name(Network, spec.name)
    step = DeploymentStep(
        id=new_id(context.rng),
        object_kind=StepKind.NETWORK,
        name=spec.name,
        action=StepAction.KEEP if old else StepAction.CREATE,
        object_id=old.id if old else new_id(context.rng),
        stage=Stage.NETWORKS,
        network=spec,
    )
    if old is None:
        return step
    present, wanted = comparable(old, spec)
    changes = compared(present, wanted, own=stack_of(old) == context.deployment.stack)
    if not changes:
        return step
    if stack_of(old) != context.deployment.stack or old.spec.ingress or spec.ingress:
        raise Conflict(
            f"network {spec.name} differs from the Compose file ({keys_of(changes)}), and this stack is not "
            "allowed to change it. To use it unchanged, replace its settings under `networks` with "
            f"`{{external: true, name: {spec.name}}}`. Otherwise, give the network another name"
        )
    step = replace(step, changes=changes, old_id=old.id, old_network=old.spec)
    if not is_remade(old, spec):
        return replace(step, action=StepAction.UPDATE)
    return replace(step, action=StepAction.REPLACE, object_id=new_id(context.rng), gate=True)


def is_remade(network: Network, spec: NetworkSpec) -> bool:
    """Return whether a network must be recreated to match `spec`, as an update in place cannot do that."""
    present, wanted = comparable(network, spec)
    return _in_place(present, wanted) != wanted


def _in_place(present: NetworkSpec, wanted: NetworkSpec) -> NetworkSpec:
    """Return `present` with the wanted labels and `attachable`, the only settings that change in place."""
    return replace(present, labels=wanted.labels, attachable=wanted.attachable)


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Create, update or recreate the step's network, and return warnings for the user."""
    assert step.network is not None
    if step.action is StepAction.CREATE:
        return _prefixed_warnings(step, add_network(tx, step.network, step.object_id, context.now))
    old = tx.get(Network, step.old_id)
    if old is None:
        raise Conflict(f"somebody else has removed network {step.name} during this deployment")
    if step.action is StepAction.UPDATE:
        check_network(spec := _in_place(old.spec, step.network))
        tx.update(replace(old, spec=spec))
        return []
    if obstacle := next(_obstacles(unscoped(tx), old), ""):
        raise FailedPrecondition(
            f"network {step.name} must be recreated to change its settings ({keys_of(step.changes)}), but "
            f"{obstacle}"
        )
    names = ", ".join(sorted(each.spec.name for each in _users(tx, old) if not is_job(each)))
    outage = names and f"it will be recreated, so these services stop together and start again: {names}"
    return _prefixed_warnings(step, _remake(tx, old, step.network, step.object_id, context.now), outage)


def move_warnings(view: View, steps: Sequence[DeploymentStep]) -> Iterator[str]:
    """Yield a warning for each network that several services leave for another network in this deployment.

    The services move one by one, and meanwhile cannot reach each other over the old network.
    """
    moving: dict[str, list[str]] = {}
    for step in steps:
        if step.before is not None and step.service is not None:
            old, new = _targets(step.before.spec), _targets(step.service)
            for id in sorted(old - new) if new - old else ():
                moving.setdefault(id, []).append(step.name)
    for id, names in moving.items():
        if len(names) > 1 and (network := view.get(Network, id)) is not None:
            yield (
                f"network {network.spec.name}: services {listed(sorted(names))} leave this network one at a "
                "time. Until all have moved, the moved services cannot reach the others over it. This "
                "includes the time while a migration runs"
            )


def _targets(spec: ServiceSpec) -> set[str]:
    return {each.target for each in spec.task_template.networks or ()}


def _prefixed_warnings(step: DeploymentStep, *warnings: str) -> list[str]:
    return [f"network {step.name}: {each}" for each in warnings if each]


def _users(view: View, network: Network) -> list[Service]:
    users = (*view.services_using(network.id), *view.services_using(network.spec.name))
    return list({each.id: each for each in users}.values())


def _obstacles(view: View, network: Network) -> Iterator[str]:
    """Yield each reason why a network cannot be recreated now, as a clause followed by advice."""
    users = _users(view, network)
    if any(stack_of(each) != stack_of(network) for each in users):
        yield f"services outside this stack use it. Disconnect them first, or {_RENAME}"
    if len(users) > MAX_SERVICES:
        yield f"more than {MAX_SERVICES} services use it: {_RENAME}"
    for node in view.all(Node):
        if any(each.network_id == network.id for each in node.containers):
            yield f"a container on {node.display_name} uses it. Disconnect the container first, or {_RENAME}"
    for each in users:
        if each.last_good or update_paused(each) or (each.updating and not each.updates_at_once):
            yield (
                f"the last update of service {each.spec.name} is not complete. Finish that update first, "
                "for example by deploying without the network change"
            )
    for task in _started(view, network.id):
        if task.one_off is not None or task.job_iteration is not None:
            yield f"task {task.name} is still using it. Try again when the task has finished"


def _started(view: View, network_id: str) -> list[Task]:
    """Return a network's tasks that are assigned and have not ended, except on nodes that are down."""
    return [
        task
        for task in view.tasks_using(network_id)
        if TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING and not on_down_node(view, task)
    ]


def _remake(tx: Transaction, old: Network, spec: NetworkSpec, id: str, now: int) -> str:
    """Replace the network `old` with a new network that has this `id`, and move all its services over.

    Return a warning about the new network, or "".
    """
    users = _users(unscoped(tx), old)
    tx.delete(Network, old.id)
    warning = add_network(tx, spec, id, now)
    status = UpdateStatus(
        state=UpdateState.UPDATING,
        started_version=tx.index,
        started_at=now,
        message=f"network {spec.name} was recreated",
        at_once=True,
    )
    for service in users:
        moved = _moved(service, old, id)
        tx.update(moved if is_job(service) else replace(moved, update_status=status, may_start=None))
    return warning


def _moved(service: Service, old: Network, id: str) -> Service:
    """Return the service with network `old` replaced by `id` in its current, previous and canary specs.

    The spec's version is not raised, so a job does not run again.
    """

    def attached(spec: ServiceSpec) -> ServiceSpec:
        networks = [
            replace(each, target=id) if each.target in (old.id, old.spec.name) else each
            for each in spec.task_template.networks or spec.networks or ()
        ]
        template = replace(spec.task_template, networks=networks or None)
        return replace(spec, task_template=template, networks=None)

    rollout, previous = service.rollout, service.previous_spec
    if rollout is not None:
        good = rollout.good and replace(rollout.good, spec=attached(rollout.good.spec), spec_version=0)
        rollout = replace(rollout, trial=attached(rollout.trial), good=good)
    return replace(
        service, spec=attached(service.spec), previous_spec=previous and attached(previous), rollout=rollout
    )


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """Return the progress of a network's step, which is DONE unless the step recreates the network.

    A step that recreates the network is done when no task is left on the replaced network. A rollback
    recreates the network once more, with its old settings. The step then also waits until the network's
    services that worked before the deployment are healthy again.
    """
    if step.action is not StepAction.REPLACE or step.state is StepState.PENDING:
        return DONE
    undone = step.state is StepState.UNDONE
    if left := _started(view, step.object_id if undone else step.old_id):
        return Standing(Progress.RUNNING, f"{len(left)} of the old network's tasks have yet to stop")
    worked = (
        {each.object_id for each in view.steps_of(step.deployment_id) if each.was_ready} if undone else ()
    )
    for service in view.services_using(step.id):
        if service.id in worked and not is_job(service):
            state = readiness(view, replace(service, update_status=None), HEALTHY)
            if not state.met:
                progress = Progress.FAILED if state.failed else Progress.RUNNING
                text = f"service {service.spec.name}: {state.failed or state.text}"
                return Standing(progress, text, state.task, crashes=state.crashes)
    return DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return whether a rollback must revert the step's network.

    An updated or recreated network is always reverted. A network that the step created is removed only if no
    service or live task uses it.
    """
    id = step.object_id
    if not step.since or view.get(Network, id) is None:
        return False
    used = view.services_using(id) or any(not task.status.state.terminal for task in view.tasks_using(id))
    return step.action is not StepAction.CREATE or not used


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Restore the network's previous settings, or remove the network if the step created it."""
    network = tx.get(Network, step.object_id)
    if network is None:
        return
    if step.old_network is None:
        tx.delete(Network, network.id)
    elif step.action is StepAction.UPDATE:
        tx.update(replace(network, spec=step.old_network))
    else:  # not by the old id: nodes may still be taking that network down
        _remake(tx, network, step.old_network, step.id, context.now)
