"""Docker's client has no flag that allows a loss of data, so its users confirm one with a label. Pure.

The label's value stands for the losses that were refused. Left in a file, it allows no others.
"""

from msgspec.structs import replace

from cluster.spec import ServiceSpec
from cluster.values.stack_label import ALLOW_EMPTY
from cluster.volumes.image_volumes import short_hash
from manager.admission.data_loss import DataLoss
from manager.store.tables import stack_of


def split_consent(spec: ServiceSpec) -> tuple[ServiceSpec, str]:
    """Return the spec without the label, which is not stored, and the label's value or ""."""
    if not spec.labels or ALLOW_EMPTY not in spec.labels:
        return spec, ""
    labels = dict(spec.labels)
    consent = labels.pop(ALLOW_EMPTY)
    return replace(spec, labels=labels), consent


def consent_to(refusal: DataLoss) -> str:
    """Return the value that confirms these losses. YAML must not take it for a number."""
    return f"loss-{short_hash(str(refusal))}"


def add_docker_advice(refusal: DataLoss, *, is_new: bool, is_rollback: bool) -> None:
    """Append to a refusal how to confirm the data loss with docker's client."""
    name, stack, value = refusal.service.spec.name, stack_of(refusal.service), consent_to(refusal)
    if is_rollback:  # it sends no spec that could have the label
        advice = (
            "make this change with `docker service update`, because a rollback cannot add the label "
            f"{ALLOW_EMPTY}, which confirms the change"
        )
    else:
        advice = f"add `{'--label' if is_new else '--label-add'} {ALLOW_EMPTY}={value}`"
        if stack:
            place = f"services.{name.removeprefix(f'{stack}_')}.deploy.labels"
            advice += f", or write `{ALLOW_EMPTY}: {value}` under `{place}`"
    losses = "\n".join(text for text, _ in refusal.obstacles)  # without the flag, which docker lacks
    # `docker stack deploy` may have changed or removed other services already.
    outcome = f"Service {name} was not {'created' if is_new else 'changed'}"
    refusal.args = (f"{losses}\n{outcome}. To continue anyway with docker, {advice}",)
