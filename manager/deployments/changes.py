"""Lists the Compose keys that a service's step changes, for display in a plan. Pure.

Shoal's bookkeeping labels are left out. A change is marked `by_hand` if it overwrites a value that somebody
set outside a deployment, for example with `docker service update`.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.extensions import discovery
from cluster.extensions.autoscaling import scaling
from cluster.extensions.readiness import PORTS
from cluster.extensions.storage.data import GUARD
from cluster.extensions.task_ends import HEALTH_ACTION, RESTART_LOST
from cluster.objects import DeploymentStep, Network, Service
from cluster.objects.deployment import FieldChange, StepAction, StepState
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import with_defaults
from cluster.values.stack_label import IMAGE, KEEPS_FILES, OVERLAPS, REVISION, SEEN, SHARES, STACK
from manager.planning.comparison import changes_between
from manager.planning.file_keys import DEFAULTS_KEY, RESTARTS, Listing, label_key, listing
from manager.replicated_volumes.mounts import adopted
from manager.store import View
from manager.task_versions import same_version

_BOOKKEEPING = (STACK, IMAGE, REVISION, SHARES, OVERLAPS, KEEPS_FILES)
_SAFE_LABELS = {
    label_key(each)[0] for each in (discovery.LABEL, HEALTH_ACTION, RESTART_LOST, PORTS, GUARD.label)
}
_PLATFORMS = "deploy.placement.platforms"
_SAFE_SECTIONS = ("deploy.update_config.", "deploy.rollback_config.")
_PACE = {section + key for section in _SAFE_SECTIONS for key in ("order", "parallelism")}
"""Changes that the safe defaults make to these keys are not listed if the step replaces tasks.

The step's heading in the plan already says how the tasks are replaced.
"""


def service_changes(
    view: View,
    step: DeploymentStep,
    released: DeploymentStep | None,
    written: ServiceSpec | None,
    *,
    goes_back: bool = False,
) -> tuple[FieldChange, ...]:
    """Return the field changes to show for a service's step. A creation or a removal has none.

    `view` is the state before the step. `released` is the last earlier step that wrote the service. `written`
    is the spec as the Compose file states it, without the safe defaults. `goes_back` is true for a rollback
    or a restore.
    """
    if step.before is None or step.service is None:
        return ()
    old, new = _compose_listing(view, step.before.spec), _compose_listing(view, step.service)
    by_hand = _manual_changes(view, step.before, old, released)
    if (
        not goes_back
        and released
        and released.service
        and _is_third_digest(released.service, step.before.spec, step.service)
    ):
        by_hand = {(field, key) for field, key in by_hand if field not in ("image", _PLATFORMS)}
    stated = listing(written) if written else {}
    opts = old.get(DEFAULTS_KEY) != new.get(DEFAULTS_KEY)
    implied = _SAFE_LABELS if same_version(step.before.spec, step.service) else _SAFE_LABELS | _PACE

    def is_shown(change: FieldChange) -> bool:
        key = change.field
        if _is_bookkeeping(change):
            return False
        safe = DEFAULTS_KEY in old or DEFAULTS_KEY in new
        is_default = (safe and key in implied) or (opts and key.startswith(_SAFE_SECTIONS))
        return not is_default or key in stated or change.by_hand

    marked = (replace(each, by_hand=(each.field, each.key) in by_hand) for each in changes_between(old, new))
    return tuple(filter(is_shown, marked))


def _is_third_digest(released: ServiceSpec, present: ServiceSpec, wanted: ServiceSpec) -> bool:
    """Return whether the three specs use the same image tag, but with three different digests.

    The specs are the last release's, the service's present one, and the one to deploy. Three digests mean
    that somebody has pulled a newer image by hand, and that the deployment brings yet another. The plan then
    does not report the deployment as reverting a manual change.
    """
    images = {spec.task_template.image for spec in (released, present, wanted)}
    return len(images) == 3 and len({image.partition("@")[0] for image in images}) == 1


def undone_between_releases(view: View, target: DeploymentStep, later: Sequence[DeploymentStep]) -> list[str]:
    """Return the Compose keys of a service whose manual changes a rollback would overwrite.

    A manual change is one made outside a deployment, for example with `docker service update`. Only those
    made between two releases count, not those made since the newest release. `target` is the service's step
    in the release to roll back to. `later` has the service's steps in later releases, oldest first.
    """
    service = view.by_name(Service, target.name)
    if service is None or target.service is None:
        return []
    networks = {id: name for step in (target, *later) for id, name in step.network_names.items()}

    def differences(one: ServiceSpec, other: ServiceSpec) -> set[str]:
        old, new = (_without_ids(_compose_listing(view, spec, networks)) for spec in (one, other))
        return {
            f"{each.field} {each.key}".strip()
            for each in changes_between(old, new)
            if each.field not in (RESTARTS, _PLATFORMS) and not _is_bookkeeping(each)
        }

    outside: set[str] = set()
    left = [target.service]  # the specs that the previous release may have left in place
    for step in later:
        if (found := step.before.spec if step.before else step.service) is None:
            continue
        if step.action is not StepAction.CREATE:
            outside |= set.intersection(*(differences(spec, found) for spec in left))
        left = [step.service or found, found]
    if target.keeps_scale or scaling(service.spec):
        outside.discard("deploy.replicas")
    wanted = adopted(view, target.service, any_mode=True)
    return sorted(outside & differences(service.spec, wanted)) if outside else []


def _is_bookkeeping(change: FieldChange) -> bool:
    return change.field.endswith("labels") and (change.key in _BOOKKEEPING or change.key.startswith(SEEN))


def _compose_listing(view: View, spec: ServiceSpec, known: dict[str, str] | None = None) -> Listing:
    networks = (view.get(Network, each.target) for each in spec.task_template.networks or ())
    names = {each.id: each.spec.name for each in networks if each is not None}
    return listing(with_defaults(spec), names | (known or {}))


def _manual_changes(
    view: View, service: Service, present: Listing, released: DeploymentStep | None
) -> set[tuple[str, str]]:
    """Return the settings of a service that were changed manually since its last deployment.

    `present` lists the current settings, and `released` is the last step that wrote the service. Each result
    is a pair of a Compose key and an entry in that key, such as a variable's name. Autoscaling and restarts
    do not count. The set is empty if no step is known to have written the service.
    """
    if released is None or released.service is None or released.object_id != service.id:
        return set()
    specs = [released.service]
    status = (view.get(Service, service.id) or service).update_status
    if released.before and (released.state is StepState.FAILED or (status and status.automatic)):
        specs.append(released.before.spec)  # the service may have rolled back automatically
    changed = []
    for spec in specs:
        earlier = _without_ids(_compose_listing(view, spec, released.network_names))
        changed.append({(each.field, each.key) for each in changes_between(earlier, _without_ids(present))})
    scaled = {("deploy.replicas", "")} if scaling(service.spec) else set()
    return set.intersection(*changed) - scaled - {(RESTARTS, "")}


def _without_ids(listed: Listing) -> Listing:
    """Return the listing with its object ids blanked, so that a rotated secret does not count as a change."""
    return {key: {name: each._replace(id="") for name, each in of.items()} for key, of in listed.items()}
