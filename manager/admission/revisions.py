"""A write decides which spec of a service is the previous one, and whether an update begins. Pure."""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.extensions.autoscaling import with_scaled_replicas
from cluster.extensions.canary import ALL, PREFIX, only_steers, release
from cluster.extensions.cron import schedule
from cluster.extensions.parsers import share
from cluster.objects import GoodVersion, Node, Service, UpdateStatus
from cluster.spec import ServiceSpec
from cluster.spec.image_names import repository_of
from cluster.spec.stored_form import with_defaults
from cluster.states import UpdateState
from cluster.values.cluster_images import is_cluster_image
from cluster.values.logins import bound, registry_of
from manager.orchestrator.jobs.job import executed, is_job
from manager.orchestrator.rollout import (
    begun,
    continued,
    ended,
    previous_version,
    returned,
    slot_count,
    with_rollout,
)
from manager.orchestrator.snapshot import update_paused
from manager.store import View
from manager.task_versions import dirty, same_version

_MAX_FORMER_LOGINS = 3


def unchanged(service: Service, spec: ServiceSpec) -> bool:
    """Return whether an update asks for the stored spec. After a pause or rollback that is a new attempt."""
    status = service.update_status
    going = status is None or status.state in (UpdateState.UPDATING, UpdateState.COMPLETED)
    return going and spec == service.spec


def respecified(view: View, service: Service, spec: ServiceSpec, now: int) -> Service:
    """Return the service with a new spec. The old one becomes the previous spec, unless it is a canary's.

    With the same one a paused update goes on, and with another pace the one under way. A job whose spec
    changes is executed anew; `now` in ns.
    """
    status = service.update_status
    if service.updating and status and status.aborts and same_version(service.spec, spec):
        return replace(service, spec=spec, rollout=ended(spec))  # the abort goes on
    if spec == service.spec:
        return replace(service, update_status=None)
    if service.last_good is not None:
        return _during_rollout(view, service, spec)
    if service.updating and only_steers(service.spec, spec):
        return _steered(view, service, spec)
    changed, good = _superseded(service, spec, now), _good_version(view, service, spec)
    slots = slot_count(spec, view.by_id(Node))
    return with_rollout(changed, ended(spec) if good is None else begun(good, spec, slots))


def _steered(view: View, service: Service, spec: ServiceSpec) -> Service:
    """Return an updating service with other canary labels. The update goes on, and keeps its way back.

    The first canary label turns the rest of the update into a rollout.
    """
    changed, status = replace(service, spec=spec), service.update_status
    goes_forward = status is not None and status.state is UpdateState.UPDATING
    begins = goes_forward and service.rollout is None and release(spec.labels).canary
    if not begins or (good := previous_version(changed)) is None:
        return with_rollout(changed, ended(spec))
    tasks = (each for each in view.tasks_of_service(service.id) if each.spec_version == good.spec_version)
    good = replace(good, registry_auth=next((each.registry_auth for each in tasks), ""))
    return with_rollout(changed, begun(good, spec, slot_count(spec, view.by_id(Node))))


def _good_version(view: View, service: Service, spec: ServiceSpec) -> GoodVersion | None:
    """Return the version from which a new spec's rollout sets out; None if the spec needs no rollout."""
    if not release(spec.labels).canary or is_job(service):
        return None
    failed = service.update_status is not None and service.update_status.state is UpdateState.PAUSED
    good = (previous_version(service) if failed else None) or GoodVersion(
        spec=service.spec,
        spec_version=service.spec_version,
        registry_auth=bound(service.login, service.spec.task_template.image),
    )
    if not same_version(good.spec, spec, placed_alike=False):
        return good
    wanted = replace(service, spec=spec, spec_version=0)
    tasks = (task for task in view.tasks_of_service(service.id) if not task.desired_state.stops)
    moves = not same_version(good.spec, spec) and any(
        dirty(wanted, task, view.get(Node, task.node_id)) for task in tasks
    )
    return good if moves else None


def _during_rollout(view: View, service: Service, spec: ServiceSpec) -> Service:
    """Return the service with a spec that is written while a version is on trial."""
    assert service.rollout is not None
    assert service.rollout.good is not None
    good = service.rollout.good.spec
    if same_version(good, back := _forced_as(good, spec)) and not same_version(
        good, _forced_as(good, service.spec)
    ):
        spec = back  # a restart that came with the trial, or comes with the return, makes no new version
    if same_version(good, spec):
        return replace(service, spec=spec, update_status=None, rollout=ended(spec))
    resumes = update_paused(service) and _steering(service.spec) != _steering(spec)
    anew = resumes or not same_version(service.spec, spec)
    changed = replace(service, spec=spec, update_status=None if anew else service.update_status)
    return with_rollout(changed, continued(service.rollout, spec, slot_count(spec, view.by_id(Node))))


def _forced_as(other: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with the other one's count of forced updates."""
    forced = other.task_template.force_update
    return replace(spec, task_template=replace(spec.task_template, force_update=forced))


def _steering(spec: ServiceSpec) -> object:
    """Return the settings whose change lets a paused rollout go on."""
    labels = {key: value for key, value in (spec.labels or {}).items() if key.startswith(PREFIX)}
    return labels, with_defaults(spec).update_config


def scaled(view: View, service: Service, spec: ServiceSpec) -> Service:
    """Return the service with the replicas that its load asks for, which is no update."""
    if service.last_good is not None:
        return _during_rollout(view, service, spec)
    return replace(service, spec=spec, rollout=ended(spec))


def promoted(view: View, service: Service, to: str, now: int) -> Service | None:
    """Return the service with a new share for the version on trial; None if there is none.

    A paused update goes on, and the deadline counts from `now` (ns). Raises InvalidArgument.
    """
    wanted = share(to)
    if service.rollout is None or service.rollout.good is None:
        return None
    slots = slot_count(service.spec, view.by_id(Node))
    covers = wanted.number == 100 if wanted.percent else 0 < slots <= wanted.number
    to = ALL if covers else f"{wanted.number}{'%' if wanted.percent else ''}"
    rollout = replace(service.rollout, promoted=to, promoted_at=now, slots=slots or service.rollout.slots)
    return replace(
        service, rollout=rollout, update_status=None if update_paused(service) else service.update_status
    )


def with_credential(service: Service, old: Service, auth: str) -> Service:
    """Return the service with the logins that were chosen for its write (`logins.choose`), if any.

    The last good version keeps its own, unless this one only renews the login for the same repository.
    """
    if not auth:
        return service
    auth = bound(auth, service.spec.task_template.image)
    rollout, good = service.rollout, service.last_good
    if (
        rollout
        and good
        and same_version(old.spec, service.spec)
        and repository_of(good.spec.task_template.image) == repository_of(service.spec.task_template.image)
    ):
        rollout = replace(rollout, good=replace(good, registry_auth=auth))
    others = (service.registry_auth, *service.former_logins)
    former = tuple(each for each in others if registry_of(each) not in ("", registry_of(auth)))
    return replace(service, registry_auth=auth, former_logins=former[:_MAX_FORMER_LOGINS], rollout=rollout)


def without_credentials(service: Service) -> Service:
    """Return the service without any registry login."""
    rollout = service.rollout
    if rollout is not None and rollout.good is not None:
        rollout = replace(rollout, good=replace(rollout.good, registry_auth=""))
    return replace(service, registry_auth="", former_logins=(), rollout=rollout)


def login_warnings(service: Service, old: Service | None) -> list[str]:
    """Warn when a write leaves a service with a login that is not for its image's registry."""
    login, image = service.registry_auth, service.spec.task_template.image
    if not login or service.login or is_cluster_image(image):
        return []
    if old is not None and (old.registry_auth, old.spec.task_template.image) == (login, image):
        return []
    return [
        f"the stored registry login of service {service.spec.name} is for {registry_of(login)}, and is not "
        "sent to the image's registry, which is a different one. If the image's registry requires a login, "
        "log in to it and update the service with --with-registry-auth"
    ]


def _superseded(service: Service, spec: ServiceSpec, now: int) -> Service:
    """Return the service with a new spec, and its present one as the previous."""
    changed = replace(
        service,
        spec=spec,
        previous_spec=service.spec,
        previous_spec_version=service.spec_version,
        previous_sent_objects=service.sent_objects,
        update_status=None,
    )
    same = with_defaults(spec) == with_defaults(service.spec)
    return changed if same else executed(changed, now)


def rolled_back(service: Service, version: int, now: int) -> Service:
    """Return the service with its previous spec; the present one becomes the previous, unless on trial.

    `version` is of the state that was read, `now` in ns.
    """
    if service.previous_spec is None:
        raise FailedPrecondition(f"service {service.spec.name} does not have a previous spec")
    if is_job(service):
        back = _superseded(service, service.previous_spec, now)  # nothing is updated: the job runs again
        back = replace(back, sent_objects=service.previous_sent_objects)
        # One with a schedule does not: the `ForceUpdate` that comes back asks for no run.
        return back if schedule(back.spec.labels) is None else replace(back, job_status=service.job_status)
    status = UpdateStatus(
        state=UpdateState.ROLLBACK_STARTED,
        started_version=version,
        started_at=now,
        message="manually requested rollback",
    )
    if service.last_good is not None:
        return returned(service, status)
    spec = with_scaled_replicas(service.previous_spec, service.spec)
    return replace(
        service,
        spec=spec,
        spec_version=service.previous_spec_version,
        previous_spec=service.spec,
        previous_spec_version=service.spec_version,
        sent_objects=service.previous_sent_objects,
        previous_sent_objects=service.sent_objects,
        update_status=status,
        rollout=ended(spec),
    )
