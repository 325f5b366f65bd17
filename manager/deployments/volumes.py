"""A cluster volume's step creates it if it is missing. No step removes one, as it may have data."""

from cluster.ids import new_id
from cluster.objects import DeploymentStep, Volume
from cluster.objects.deployment import Stage, StepAction, StepKind
from cluster.spec import VolumeSpec
from manager.admission.volumes import add_volume
from manager.deployments.context import DONE, Context, Standing
from manager.store import Transaction, View


def draft(tx: Transaction, context: Context, spec: VolumeSpec) -> DeploymentStep:
    """Return the step for a wanted volume."""
    old = tx.by_name(Volume, spec.name)
    return DeploymentStep(
        id=new_id(context.rng),
        object_kind=StepKind.VOLUME,
        name=spec.name,
        action=StepAction.KEEP if old else StepAction.CREATE,
        object_id=old.id if old else new_id(context.rng),
        stage=Stage.PREPARE,
        volume=spec,
    )


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Create the volume."""
    assert step.volume is not None
    add_volume(tx, step.volume, step.object_id)
    return []


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """Tasks wait for their volumes themselves."""
    return DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """A volume stays."""
    return False


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """A volume stays."""
