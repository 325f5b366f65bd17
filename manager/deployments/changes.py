"""One comparison says what a step changes of its object."""

from cluster.objects import DeploymentStep
from cluster.objects.deployment import FieldChange
from cluster.spec.differences import differences
from cluster.spec.stored_form import with_defaults
from manager.store import View


def changes(view: View, step: DeploymentStep, released: DeploymentStep | None) -> tuple[FieldChange, ...]:
    """Return the changes of a step that is not applied to the view yet. `released` is the last step that
    wrote its object."""
    if step.before is None or step.service is None:
        return ()
    old, new = with_defaults(step.before.spec), with_defaults(step.service)
    return tuple(FieldChange(field=each.path) for each in differences(old, new))
