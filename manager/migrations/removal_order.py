"""The first version wrote `depends_on` into a label that only ordered the removal of a stack.

Today's label also orders the start. The old one held no task up, so its dependencies become the weakest
that today's can state, and a service that exists counts as started.
"""

from contextlib import suppress

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions import depends_on
from cluster.objects import Service
from cluster.spec import ServiceSpec
from manager.migrations.step import each
from manager.store import View

_LABEL = "shoal.stack.depends-on"


def _relabelled(spec: ServiceSpec) -> ServiceSpec:
    labels = dict(spec.labels or {})
    with suppress(KeyError, InvalidArgument):  # a value that Shoal did not write stays as any other label
        names = (other.name for other in depends_on.read(labels.pop(_LABEL)))
        weakest = depends_on.label(depends_on.Dependency(name, required=False) for name in names)
        return replace(spec, labels=weakest | labels)
    return spec


def _converted(_: View, old: Service) -> Service:
    spec, may_start = _relabelled(old.spec), old.may_start
    if depends_on.depends_on(spec.labels) != depends_on.depends_on(old.spec.labels):
        may_start = old.job_status.job_iteration if old.job_status else 0
    if rollout := old.rollout:
        good = rollout.good and replace(rollout.good, spec=_relabelled(rollout.good.spec))
        rollout = replace(rollout, trial=_relabelled(rollout.trial), good=good)
    previous = old.previous_spec and _relabelled(old.previous_spec)
    return replace(old, spec=spec, previous_spec=previous, rollout=rollout, may_start=may_start)


STEPS = (each(Service, _converted),)
