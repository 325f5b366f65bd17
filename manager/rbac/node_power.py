"""Some settings give a service privileges on its nodes; lower roles may only scale or restart it."""

from msgspec.structs import replace

from cluster.spec import ReplicatedMode, ServiceMode, ServiceSpec
from cluster.spec.stored_form import with_defaults


def only_scales_or_restarts(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Tell whether an update only scales or restarts a service, which needs no right to its privileges.

    All else counts: a placement takes the power to other nodes, a port offers it to strangers, and a label
    may stand in a template.
    """
    return _apart_from_scale(old) == _apart_from_scale(new)


def _apart_from_scale(spec: ServiceSpec) -> ServiceSpec:
    spec = with_defaults(spec)
    return replace(
        spec,
        mode=ServiceMode(replicated=ReplicatedMode()) if spec.mode.replicated is not None else spec.mode,
        task_template=replace(spec.task_template, force_update=0),
        update_config=None,
        rollback_config=None,
    )
