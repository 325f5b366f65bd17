"""Two labels store which restarts `restart: true` still asks for, so that a stopped deployment forgets none.

A dependency gets a higher revision in the write that changes it. A dependent notes the revisions of its
dependencies in the write that restarts it. Without these labels no restart is due. Pure.
"""

from collections.abc import Mapping

from cluster.values.quantities import whole
from cluster.values.stack_label import REVISION, SEEN
from shoal.client.answers import ServiceJson, SpecJson


def _number(spec: SpecJson, label: str) -> int:
    return whole((spec.get("Labels") or {}).get(label) or "0") or 0


def _labelled(spec: SpecJson, labels: Mapping[str, str]) -> SpecJson:
    return {**spec, "Labels": {**(spec.get("Labels") or {}), **labels}}


def with_stored_labels(spec: SpecJson, stored: SpecJson) -> SpecJson:
    """Return the spec with the revision labels of the stored spec."""
    labels = stored.get("Labels") or {}
    return _labelled(spec, {key: labels[key] for key in labels if key == REVISION or key.startswith(SEEN)})


def with_new_revision(spec: SpecJson, service: ServiceJson) -> SpecJson:
    """Return the spec with a revision above all that the service has had, also before a rollback."""
    revision = max(_number(service["Spec"], REVISION) + 1, service["Version"]["Index"])
    return _labelled(spec, {REVISION: str(revision)})


def unseen(spec: SpecJson, dependencies: Mapping[str, SpecJson]) -> dict[str, str]:
    """Return a label for each dependency that has changed since the dependent with `spec` was restarted."""
    revisions = {SEEN + name: _number(other, REVISION) for name, other in dependencies.items()}
    return {label: str(number) for label, number in revisions.items() if number > _number(spec, label)}


def with_seen(spec: SpecJson, dependencies: Mapping[str, SpecJson]) -> SpecJson:
    """Return the spec with the present revisions of its dependencies."""
    return _labelled(spec, unseen(spec, dependencies))
