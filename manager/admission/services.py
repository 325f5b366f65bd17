"""Every write of a service's spec passes `admit`: the API's, a plan's, a rollback's and a controller's.

A rule that needs the store is a line in `_VALIDATORS`; those that need only the spec are in
`cluster.validation`. Roles and quotas are checked for the whole transaction, by `manager.rbac`. An automatic
rollback is the orchestrator's, and is never refused.
"""

from collections.abc import Callable, Collection
from enum import Flag, auto
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.extensions.autoscaling import MAX, MIN, replicas
from cluster.extensions.http import is_routed
from cluster.extensions.registry import label_warnings
from cluster.log_drivers.options import log_warnings
from cluster.objects import Endpoint, Node, Service
from cluster.protocol.diagnosis import DataPath
from cluster.spec import EndpointSpec, ServiceSpec
from cluster.validation.combinations import precedence_warnings
from cluster.validation.handover import claims
from cluster.validation.network_options import check_endpoint_options
from manager.admission.data_loss import check_data
from manager.admission.host_names import named
from manager.admission.images import check_images
from manager.admission.mutators import check_spec, checked_and_mutated
from manager.admission.references import check_secret_variables, resolve
from manager.admission.revisions import respecified, rolled_back, scaled, unchanged
from manager.admission.service_names import check_new_name
from manager.admission.sidecars import check_group
from manager.admission.stack_policy import safe_stack_of, with_policy, with_safe_previous_spec
from manager.admission.trials import check_trial, share_warnings, trial_warnings
from manager.admission.unset_variables import keep_unreported
from manager.admission.writers import check_one_server, check_writers
from manager.allocator import check_conflicts, check_routes
from manager.allocator.network_policy import check_enforced, wall_warnings
from manager.allocator.shared_ports import check_taking_back
from manager.allocator.stand_ins import with_stand_ins
from manager.data.gathering import check_together
from manager.data.inner_volumes import inner_volumes
from manager.data.pinning import pinning
from manager.orchestrator.jobs.job import executed
from manager.orchestrator.jobs.job_outcome import with_problems
from manager.orchestrator.rollout import ended, slot_count
from manager.orchestrator.start_first import check_room
from manager.orchestrator.start_order import check_circle
from manager.orchestrator.stopping import started
from manager.rbac.scoped import sees, unscoped, with_references
from manager.replicated_volumes import sync_admission
from manager.replicated_volumes.mounts import adopted, adoption_warnings, rivalry, rivals
from manager.stacks.maintenance import bypass_warnings
from manager.store import Transaction


class Origin(Flag):
    """The origin of a write says where its spec comes from."""

    USER = auto()
    """A user sends it, or takes it from the revision history."""
    ROLLBACK = auto()
    """A user asks for the service's previous spec; the spec that is sent along is ignored."""
    ROTATION = auto()
    """The stored spec gets a new version of a secret or config."""
    AUTOSCALER = auto()
    """The stored spec gets another number of replicas, and the previous spec stays."""


class Admitted(NamedTuple):
    """An admitted write has the service to store and the warnings for the user.

    `changed` is false if the service has this spec already.
    """

    service: Service
    warnings: list[str]
    changed: bool = True


Validator = Callable[[Transaction, Service | None, Service], object]
"""A validator takes the stored service and the new one, and raises ShoalError to refuse the write."""

_MANUAL = Origin.USER | Origin.ROLLBACK
_VALIDATORS: tuple[tuple[Origin, Validator], ...] = (
    # A user's spec has passed these two on its way through the mutators.
    (~Origin.USER, lambda _, old, new: check_spec(old, new.spec)),
    (Origin.ROLLBACK | Origin.ROTATION, lambda tx, _, new: resolve(unscoped(tx), new.spec)),
    (~Origin.AUTOSCALER, lambda tx, _, new: check_secret_variables(unscoped(tx), new.spec)),
    (~Origin.ROTATION, check_one_server),
    (Origin.USER, lambda tx, old, new: None if old else check_new_name(unscoped(tx), new.spec)),
    # These read ports, labels and networks, which only users change.
    (_MANUAL, lambda tx, _, new: check_conflicts(tx, new.spec.endpoint_spec, new.id, new.spec.name)),
    (_MANUAL, lambda tx, old, new: check_taking_back(unscoped(tx), old, new)),
    (_MANUAL, lambda tx, _, new: check_routes(tx, new.spec, new.id)),
    (_MANUAL, lambda tx, _, new: check_circle(tx, new.spec)),
    (_MANUAL, lambda tx, old, new: check_enforced(tx, new.spec, old.spec if old else None)),
    (Origin.USER, lambda tx, old, new: sync_admission.check_service(unscoped(tx), old, new, shrinking=False)),
    (
        Origin.ROLLBACK,
        lambda tx, old, new: sync_admission.check_service(unscoped(tx), old, new, shrinking=True),
    ),
    (_MANUAL, lambda tx, old, new: check_images(tx, old.spec if old else None, new.spec)),
    (Origin.USER, lambda _, old, new: check_trial(old, new)),
    # A rollback does not follow the update's order, and a rotation has not chosen it.
    (Origin.USER, lambda tx, old, new: check_room(tx, old, new) if old else None),
)
"""Each validator stands with the origins that it judges."""
_BY_ORIGIN = {origin: [each for origins, each in _VALIDATORS if origin in origins] for origin in Origin}


def admit(
    tx: Transaction,
    spec: ServiceSpec,
    old: Service | None,
    now: int,
    *,
    origin: Origin = Origin.USER,
    new_id: str = "",
    allow_empty_volumes: bool = False,
    with_stack: bool = False,
    refuse_empty_volumes: bool = False,
    planned: bool = False,
    from_shoal: bool = False,
    vacant: Collection[DataPath] = (),
) -> Admitted:
    """Return the service that a write of `spec` makes of `old`, or creates with `new_id`. `now` in ns.

    A deployment writes it `with_stack`: its plan has applied the stack's defaults, and judged its data as a
    whole. A write that is only `planned` loses no data: its plan says what would be lost. A spec `from_shoal`
    has all the options that its user wants, which docker's client can't know.
    The caller stores it. Raises ShoalError, but not to a controller for a fault that `old` had.
    """
    if old is not None:
        tx = with_references(tx, old)
    warnings: list[str] = []
    kept: list[str] = []
    adoptions: list[str] = []
    if origin is Origin.USER:
        if not with_stack:
            written, spec = spec, adopted(unscoped(tx), spec)
            adoptions += adoption_warnings(written, spec, ())
        stack = "" if with_stack else safe_stack_of(tx, spec, old)
        # A stranger's write is refused later, and must learn nothing of what the stack remembers.
        if stack and (old or sees(tx, Service(id=new_id, spec=spec))):
            spec, kept = keep_unreported(unscoped(tx), spec, old, from_shoal=from_shoal or planned)
            spec, warnings = with_policy(tx, stack, spec, old, from_shoal=from_shoal or planned)
        else:
            spec = named(tx, spec, old)
        given, spec = spec, checked_and_mutated(tx, old, spec)
        warnings += _replica_warnings(given, spec) if old else []
    if old is None:
        new = executed(
            Service(id=new_id, spec=spec, endpoint=_ready_endpoint(spec), rollout=ended(spec)), now
        )
    elif origin is Origin.ROLLBACK:
        new = rolled_back(with_safe_previous_spec(tx, old), tx.index, now)
        new = replace(new, spec=adopted(unscoped(tx), new.spec, any_mode=True))
        if lost := ", ".join(sorted(claims(old.spec) - claims(new.spec))):
            warnings = [
                f"service {old.spec.name} no longer receives requests for {lost}, because the previous spec "
                "lacks that host name or port"
            ]
    elif origin is Origin.AUTOSCALER:
        new = scaled(tx, old, spec)
    else:
        new = old if origin is Origin.USER and unchanged(old, spec) else respecified(tx, old, spec, now)
    if changed := new is not old:
        _validate(tx, old, new, origin, gathers=with_stack)
    if changed and origin in _MANUAL:
        if old is None and spec.task_template.mounts[1:]:
            check_together(unscoped(tx), new)
        warnings += check_writers(tx, old, new, with_stack=with_stack)
        warnings += (". ".join(each) for each in inner_volumes(tx, new))
        if new.spec.task_template.mounts and (pinned := pinning(unscoped(tx), new, planned=True)):
            warnings.append(str(pinned))
        if not (with_stack or planned):
            check_group(unscoped(tx), old, new)  # a deployment checks its groups after all its writes
            contested = rivals(unscoped(tx), replace(new, stopped=False))
            warnings += (rivalry(unscoped(tx), name, new, others) for name, others in contested.items())
            warnings += check_data(
                unscoped(tx), old, new, allow=allow_empty_volumes, refuse=refuse_empty_volumes, vacant=vacant
            )
    if old is not None:
        new = with_problems(tx, old, new, now)
        if changed and origin in _MANUAL:
            new = with_stand_ins(unscoped(tx), old, new, now)
    if origin in _MANUAL:
        new = replace(new, allows_empty_volumes=allow_empty_volumes)
        if new.stopped:
            new, changed = started(new, tx.index), True
            warnings += (
                [] if with_stack else [f"service {new.spec.name} was stopped, and this command starts it"]
            )
    return Admitted(
        new,
        [
            *kept,
            *adoptions,
            *warnings,
            *trial_warnings(old, new),
            *share_warnings(new, slot_count(new.spec, tx.by_id(Node))),
            *label_warnings(new.spec),
            *_log_warnings(new.spec),
            *bypass_warnings(unscoped(tx), old, new),
            *precedence_warnings(new.spec),
            *wall_warnings(unscoped(tx), new.spec, old.spec if old else None),
            *(_endpoint_warnings(old, new) if origin is Origin.USER else ()),
        ],
        changed,
    )


def _validate(tx: Transaction, old: Service | None, new: Service, origin: Origin, *, gathers: bool) -> None:
    """Raise the first refusal. If it `gathers`, as for a deployment, its message has the others too."""
    errors: list[ShoalError] = []
    for validator in _BY_ORIGIN[origin]:
        try:
            validator(tx, old, new)
        except ShoalError as error:
            if origin in _MANUAL or old is None or _passes(validator, tx, old):
                if not gathers:
                    raise
                errors.append(error)
    if errors:
        errors[0].args = ("\n".join(dict.fromkeys(map(str, errors))),)
        raise errors[0]


def _passes(validator: Validator, tx: Transaction, stored: Service) -> bool:
    try:
        validator(tx, stored, stored)
    except ShoalError:
        return False
    return True


def _endpoint_warnings(old: Service | None, new: Service) -> list[str]:
    """Check the driver options that a write adds to a service's networks. Raises InvalidArgument."""

    def names(service: Service | None) -> set[str]:
        networks = (service.spec.task_template.networks if service else None) or ()
        return {name for network in networks for name in network.driver_opts or ()}

    return check_endpoint_options(sorted(names(new) - names(old)))


def _replica_warnings(given: ServiceSpec, spec: ServiceSpec) -> list[str]:
    """Return a warning if autoscaling overrules the number of replicas that was given."""
    asked, kept = given.mode.replicated and given.mode.replicated.replicas, replicas(spec)
    if asked is None or asked == kept:
        return []
    return [
        f"service {spec.name} keeps {kept} replicas, not {asked}, because it is autoscaled. To change the "
        f"number of replicas, set the labels {MIN} and {MAX}"
    ]


def _log_warnings(spec: ServiceSpec) -> list[str]:
    if (driver := spec.task_template.log_driver) is None or not driver.options:
        return []
    return log_warnings(driver.name, driver.options)


def _ready_endpoint(spec: ServiceSpec) -> Endpoint | None:
    """Return the endpoint of a service that needs no ports and addresses; others wait for the allocator."""
    wanted = spec.endpoint_spec or EndpointSpec()
    if wanted.ports or spec.task_template.networks or spec.networks or is_routed(spec.labels):
        return None
    return Endpoint(spec=wanted)
