"""Implements the steps that create or change secrets and configs.

New content becomes a new version under the same name. Services switch to that version in their own steps.
"""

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
    """Return the class `Secret` or `Config`, according to the kind of step."""
    return Secret if kind is StepKind.SECRET else Config


def draft(tx: Transaction, context: Context, spec: SecretSpec | ConfigSpec, stage: Stage) -> DeploymentStep:
    """Return the step that creates or updates a wanted secret or config, or leaves it unchanged.

    Raises ShoalError if `spec` is invalid.
    """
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
    """Return the step that gives a secret or config the content that it had in the step `earlier`.

    Raises NotFound if that content is no longer stored.
    """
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
    """Return whether a planned step reverts a secret or config to content that it has had before.

    `earlier` has the object's steps in previous releases.
    """
    if not step.content_hash or step.old_id in ("", step.object_id):
        return False
    spec = step.secret or step.config  # a step without content reinstates an old version
    return spec is None or any(_had_content(each, spec) for each in earlier)


def _had_content(step: DeploymentStep, spec: SecretSpec | ConfigSpec) -> bool:
    """Return whether the content of `spec` matches the content hash stored in `step`."""
    return _with_hash(step, spec).content_hash == step.content_hash


def _with_hash(step: DeploymentStep, spec: SecretSpec | ConfigSpec) -> DeploymentStep:
    """Return the step with `content_hash` set to a hash of the content of `spec`, salted with `object_id`."""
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
    """Create the secret or config, store its new content or labels, or make an earlier version current again.

    Raises Conflict if the name no longer refers to the same id as when the plan was made: somebody else has
    created or removed the object, or replaced it with another version. A change of labels alone keeps the id,
    and is not detected.
    """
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
    """Return DONE: the step of a secret or config has nothing to wait for."""
    return DONE


def needs_undo(view: View, step: DeploymentStep) -> bool:
    """Return whether a rollback must revert this secret or config.

    That is so if the step changed the object, and the version that the step wrote is still the current one.
    For an object that the step created, the result is False while a service uses it.
    """
    newest: Secret | Config | None = view.by_name(class_of(step.object_kind), step.name)
    if step.state is not StepState.APPLIED or not step.changed or not newest or newest.id != step.object_id:
        return False
    return bool(step.old_id) or not view.services_using(newest.id)


def undo(tx: Transaction, context: Context, step: DeploymentStep) -> None:
    """Restore the previous content or labels of the secret or config, or delete it if the step created it."""
    same: Secret | Config | None = tx.get(class_of(step.object_kind), step.old_id)
    if same is not None and step.old_labels is not None:
        tx.update(replace(same, spec=replace(same.spec, labels=step.old_labels)))
    elif step.old_id:
        reinstate(tx, class_of(step.object_kind), step.old_id)
    else:
        tx.delete(class_of(step.object_kind), step.object_id)


def without_content(step: DeploymentStep) -> DeploymentStep:
    """Return the step without the content of its secret or config, so that no second copy stays stored."""
    return replace(step, secret=None, config=None)
