"""A network's step creates it if it is missing."""

from cluster.ids import new_id
from cluster.objects import DeploymentStep, Network
from cluster.objects.deployment import Stage, StepAction, StepKind
from cluster.spec import NetworkSpec
from manager.admission.networks import add_network
from manager.deployments.context import DONE, Context, Standing
from manager.store import Transaction, View


def draft(tx: Transaction, context: Context, spec: NetworkSpec) -> DeploymentStep:
    """Return the step for a wanted network."""
    old = tx.by_name(Network, spec.name)
    return DeploymentStep(
        id=new_id(context.rng),
        object_kind=StepKind.NETWORK,
        name=spec.name,
        action=StepAction.KEEP if old else StepAction.CREATE,
        object_id=old.id if old else new_id(context.rng),
        stage=Stage.PREPARE,
        network=spec,
    )


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Create the network."""
    assert step.network is not None
    warning = add_network(tx, step.network, step.object_id, context.now)
    return [f"network {step.name}: {warning}"] if warning else []


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """A network is there once it is written."""
    return DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return whether the step has created a network that nothing uses."""
    id = step.object_id
    used = view.services_using(id) or any(not task.status.state.terminal for task in view.tasks_using(id))
    return step.action is StepAction.CREATE and view.get(Network, id) is not None and not used


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Remove the network."""
    tx.delete(Network, step.object_id)
