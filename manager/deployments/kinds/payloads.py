"""The step of a secret or config gives its name the wanted content. Services get that in their own steps."""

import hashlib
from collections.abc import Iterable

from msgspec.structs import replace

from cluster.errors import Conflict, NotFound
from cluster.ids import new_id
from cluster.objects import Config, DeploymentStep, Secret
from cluster.objects.deployment import FieldChange, Stage, StepAction, StepKind, StepState
from cluster.spec import ConfigSpec, DriverConfig, SecretSpec
from cluster.spec.payload import is_template
from manager.admission.payloads import add_payload, check_payload
from manager.deployments.context import DONE, Context, Standing
from manager.planning.comparison import compared
from manager.store import Transaction, View
from manager.versions.payloads import earlier_with, has_content, kept_labels, reinstate, succeed


def class_of(kind: StepKind) -> type[Secret] | type[Config]:
    """Return the class of the objects of this kind."""
    return Secret if kind is StepKind.SECRET else Config


def draft(tx: Transaction, context: Context, spec: SecretSpec | ConfigSpec, stage: Stage) -> DeploymentStep:
    """Return the step for a wanted secret or config. Raises ShoalError."""
    check_payload(spec)
    kind = StepKind.SECRET if isinstance(spec, SecretSpec) else StepKind.CONFIG
    old: Secret | Config | None = tx.by_name(class_of(kind), spec.name)
    if not is_template(spec.templating):  # None would keep what the old version has
        spec = replace(spec, templating=DriverConfig() if old and is_template(old.spec.templating) else None)
    step = _step(context, kind, spec.name, old, old.id if old and has_content(old, spec) else "", stage)
    step = _with_hash(step, spec)
    if old is not None:
        step = replace(step, changes=_changes(old, spec))
        if not step.changes:
            return step
        if step.action is StepAction.KEEP:
            step = replace(step, action=StepAction.UPDATE, old_labels=old.spec.labels or {})
        elif (earlier := tx.get(type(old), earlier_with(tx, old, spec))) and not _changes(earlier, spec):
            # A migration that has run with that version stays as it is.
            return_to = _step(context, kind, spec.name, old, earlier.id, stage)
            return replace(_with_hash(return_to, spec), changes=step.changes)
    return replace(step, secret=spec) if isinstance(spec, SecretSpec) else replace(step, config=spec)


def _changes(old: Secret | Config, spec: SecretSpec | ConfigSpec) -> tuple[FieldChange, ...]:
    labels = kept_labels(old.spec.labels, old.spec.labels if spec.labels is None else spec.labels)
    return compared(old.spec, replace(spec, name=old.spec.name, labels=labels))


def draft_earlier(tx: Transaction, context: Context, earlier: DeploymentStep, stage: Stage) -> DeploymentStep:
    """Return the step that brings back the content of an earlier release's step. Raises NotFound."""
    cls = class_of(earlier.object_kind)
    old: Secret | Config | None = tx.by_name(cls, earlier.name)
    wanted: Secret | Config | None = tx.get(cls, earlier.object_id)
    if wanted is None and old and _had_content(earlier, old.spec):
        wanted = old
    if wanted is None:
        raise NotFound(
            f"{cls.kind} {earlier.name} was changed or removed after that release, and its old content is "
            "no longer stored. Deploy that release's files again"
        )
    return _with_hash(_step(context, earlier.object_kind, earlier.name, old, wanted.id, stage), wanted.spec)


def brings_content_back(step: DeploymentStep, earlier: Iterable[DeploymentStep]) -> bool:
    """Return whether a planned step replaces the content of a secret or config by an earlier one."""
    if not step.content_hash or step.old_id in ("", step.object_id):
        return False
    spec = step.secret or step.config  # a step without content reinstates an old version
    return spec is None or any(_had_content(each, spec) for each in earlier)


def _had_content(step: DeploymentStep, spec: SecretSpec | ConfigSpec) -> bool:
    """Return whether a release's step gave its secret or config this content."""
    return _with_hash(step, spec).content_hash == step.content_hash


def _with_hash(step: DeploymentStep, spec: SecretSpec | ConfigSpec) -> DeploymentStep:
    """Return the step with the hash of this content, salted with its object's id."""
    content = f"{step.object_id} {is_template(spec.templating)} {spec.data}"
    return replace(step, content_hash=hashlib.sha256(content.encode()).hexdigest())


def _step(
    context: Context, kind: StepKind, name: str, old: Secret | Config | None, id: str, stage: Stage
) -> DeploymentStep:
    old_id, id = old.id if old else "", id or new_id(context.rng)
    action = StepAction.KEEP if id == old_id else StepAction.UPDATE if old else StepAction.CREATE
    return DeploymentStep(
        id=new_id(context.rng),
        object_kind=kind,
        name=name,
        action=action,
        object_id=id,
        old_id=old_id,
        stage=stage,
        holds=tuple(sorted({id, old_id} - {""})),
    )


def apply(tx: Transaction, context: Context, step: DeploymentStep) -> list[str]:
    """Give the name its content."""
    cls, spec = class_of(step.object_kind), step.secret or step.config
    old: Secret | Config | None = tx.by_name(cls, step.name)
    if (old.id if old else "") != step.old_id:
        raise Conflict(f"somebody else has changed {cls.kind} {step.name} during this deployment")
    if spec is None:
        reinstate(tx, cls, step.object_id)
    elif old is None:
        add_payload(tx, replace(spec, labels=kept_labels(None, spec.labels)), step.object_id)
    else:
        succeed(tx, old, spec, step.object_id, context.now)
    return []


def standing(view: View, step: DeploymentStep, now: int) -> Standing:
    """A secret or config is there once it is written."""
    return DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return whether the name has this step's content, and had another; or had none, and nothing uses it."""
    newest: Secret | Config | None = view.by_name(class_of(step.object_kind), step.name)
    if step.state is not StepState.APPLIED or not step.changed or not newest or newest.id != step.object_id:
        return False
    return bool(step.old_id) or not view.services_using(newest.id)


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Give the name the content and the labels that it had."""
    same: Secret | Config | None = tx.get(class_of(step.object_kind), step.old_id)
    if same is not None and step.old_labels is not None:
        tx.update(replace(same, spec=replace(same.spec, labels=step.old_labels)))
    elif step.old_id:
        reinstate(tx, class_of(step.object_kind), step.old_id)
    else:
        tx.delete(class_of(step.object_kind), step.object_id)


def without_content(step: DeploymentStep) -> DeploymentStep:
    """Return a step without the data of its secret or config."""
    return replace(step, secret=None, config=None)
