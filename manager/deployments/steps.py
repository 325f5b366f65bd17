"""Each kind of step has a module with the same four functions."""

from typing import Protocol

from cluster.objects import DeploymentStep
from cluster.objects.deployment import StepKind
from manager.deployments.context import Context, Standing
from manager.deployments.kinds import networks, payloads, pulls, services, volumes
from manager.store import Transaction, View


class Kind(Protocol):
    """These functions carry out the steps of one kind."""

    def apply(self, tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
        """Make the step's write, and return its warnings. Raises ShoalError."""

    def standing(self, view: View, step: DeploymentStep, now: int) -> Standing:
        """Return how far a step is that is pending, applied or undone. A pending one can fail, too."""

    def needs_undo(self, view: View, step: DeploymentStep) -> bool:
        """Return whether the step has left something that a rollback takes back."""

    def undo(self, tx: Transaction, context: Context, step: DeploymentStep) -> None:
        """Take the step's write back. Raises ShoalError."""


_KINDS: dict[StepKind, Kind] = {
    StepKind.IMAGE: pulls,
    StepKind.NETWORK: networks,
    StepKind.VOLUME: volumes,
    StepKind.SECRET: payloads,
    StepKind.CONFIG: payloads,
    StepKind.SERVICE: services,
}


def kind_of(step: DeploymentStep) -> Kind:
    """Return the functions for a step."""
    return _KINDS[step.object_kind]
