"""One comparison says how two specs differ, in the words of a Compose file. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.extensions import discovery, health, restart
from cluster.extensions.autoscaling import scaling
from cluster.extensions.readiness import PORTS
from cluster.objects import DeploymentStep, Network, Service
from cluster.objects.deployment import FieldChange, StepState
from cluster.spec import ServiceSpec
from cluster.spec.base import Spec
from cluster.spec.stored_form import with_defaults
from cluster.values.stack_label import IMAGE, REVISION, SEEN, STACK
from manager.deployments.file_keys import DEFAULTS_KEY, RESTARTS, Entry, Listing, label_key, listing
from manager.store import View

_BOOKKEEPING = (STACK, IMAGE, REVISION, "shoal.stack.depends-on")
_SAFE_LABELS = {label_key(each)[0] for each in (discovery.LABEL, health.LABEL, restart.LABEL, PORTS)}
_SAFE_SECTIONS = ("deploy.update_config.", "deploy.rollback_config.")
_MAX_TEXT = 100


def compared(old: Spec, new: Spec) -> tuple[FieldChange, ...]:
    """Return how two specs differ. Both have their defaults filled in."""
    return tuple(_differences(listing(old), listing(new)))


def service_changes(
    view: View, step: DeploymentStep, released: DeploymentStep | None, written: ServiceSpec | None
) -> tuple[FieldChange, ...]:
    """Return the changes of a service's step that is not applied to the view yet.

    Args:
        released: the last step that wrote the service.
        written: the spec as the file has it, without the safe defaults.
    """
    if step.before is None or step.service is None:
        return ()
    old, new = _listed(view, step.before.spec), _listed(view, step.service)
    by_hand = _by_hand(view, step.before, old, released)
    stated = listing(written) if written else {}
    opts = old.get(DEFAULTS_KEY) != new.get(DEFAULTS_KEY)

    def is_shown(change: FieldChange) -> bool:
        key = change.field
        if key.endswith("labels") and (change.key in _BOOKKEEPING or change.key.startswith(SEEN)):
            return False
        safe = DEFAULTS_KEY in old or DEFAULTS_KEY in new
        is_default = (safe and key in _SAFE_LABELS) or (opts and key.startswith(_SAFE_SECTIONS))
        return not is_default or key in stated or change.by_hand

    marked = (replace(each, by_hand=(each.field, each.key) in by_hand) for each in _differences(old, new))
    return tuple(filter(is_shown, marked))


def _listed(view: View, spec: ServiceSpec, known: dict[str, str] | None = None) -> Listing:
    networks = (view.get(Network, each.target) for each in spec.task_template.networks or ())
    names = {each.id: each.spec.name for each in networks if each is not None}
    return listing(with_defaults(spec), names | (known or {}))


def _by_hand(
    view: View, service: Service, present: Listing, released: DeploymentStep | None
) -> set[tuple[str, str]]:
    """Return the keys and names of the entries that no deployment has given their present values."""
    if released is None or released.service is None or released.object_id != service.id:
        return set()
    specs = [released.service]
    status = (view.get(Service, service.id) or service).update_status
    if released.before and (released.state is StepState.FAILED or (status and status.automatic)):
        specs.append(released.before.spec)  # it may have gone back by itself
    changed = []
    for spec in specs:
        earlier = _without_ids(_listed(view, spec, released.network_names))
        changed.append({(each.field, each.key) for each in _differences(earlier, _without_ids(present))})
    scaled = {("deploy.replicas", "")} if scaling(service.spec) else set()
    return set.intersection(*changed) - scaled - {(RESTARTS, "")}


def _without_ids(listed: Listing) -> Listing:
    """A secret gets another id when it is rotated."""
    return {key: {name: each._replace(id="") for name, each in of.items()} for key, of in listed.items()}


def _differences(old: Listing, new: Listing) -> Iterator[FieldChange]:
    for key in new | old:
        had, has = old.get(key, {}), new.get(key, {})
        if had == has and list(had) != list(has):
            yield FieldChange(field=key, new="another order")
        for name in has | had:
            before, after = had.get(name), has.get(name)
            if before != after:
                was, becomes = _texts(key, before, after)
                yield FieldChange(
                    field=key, key=name[: 2 * _MAX_TEXT], how=_how(before, after), old=was, new=becomes
                )


def _how(old: Entry | None, new: Entry | None) -> str:
    if old is None or new is None:
        return "added" if old is None else "removed"
    return "emptied" if new.value == "" != old.value else "changed"


def _texts(key: str, old: Entry | None, new: Entry | None) -> tuple[str, str]:
    """Return the old and the new text. If they don't show the difference, the new one names it."""
    if old is None or new is None or old.text != new.text:
        return _cut(old.text if old else ""), _cut(new.text if new else "")
    if old.value == new.value:
        return "", {"secrets": "new content", "configs": "new content", "networks": "made anew"}.get(key, "")
    if isinstance(old.value, Spec) and isinstance(new.value, Spec):
        return "", ", ".join(dict.fromkeys(each.field for each in compared(old.value, new.value)))
    return "", ""


def _cut(text: str) -> str:
    return text if len(text) <= _MAX_TEXT else f"{text[: _MAX_TEXT // 2]}…{text[-_MAX_TEXT // 2 :]}"
