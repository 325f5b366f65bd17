"""Tasks of a priority above 0 stop other tasks, so the room that they claim is an operator's to give."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.extensions.priority import priority
from cluster.objects import Service
from cluster.rbac import Caller, UserRole
from cluster.spec import Placement, ResourceRequirements, Resources, ServiceSpec
from cluster.spec.effective import update_config
from manager.rbac.stack_use import max_tasks
from manager.store import View
from manager.store.tables import stack_of


def check_claim(view: View, old: Service | None, new: Service, caller: Caller, granted: int) -> None:
    """Raise Forbidden if a deployer claims more at a priority above `granted`, which the quota gives."""
    wanted = priority(new.spec.labels)
    if wanted <= granted or caller.may(UserRole.OPERATOR):
        return
    if old is None or wanted > priority(old.spec.labels):
        claim = f"priority {wanted}"
    elif claims := " and ".join(_claims(view, old, new)):
        claim = f"{claims} at priority {wanted}"
    else:
        return
    raise Forbidden(
        f"{caller.name} may not give service {new.spec.name} {claim}: it could stop others' tasks, so it "
        f"takes the role {UserRole.OPERATOR.word}, or a quota that grants its stack this priority"
    )


def _claims(view: View, old: Service, new: Service) -> Iterator[str]:
    """Name each way in which the new specification can stop tasks that the old one could not."""
    before, after = old.spec, new.spec
    if max_tasks(view, after) > max_tasks(view, before):
        yield "more replicas"
    if _reserves_more(_reserved(before), _reserved(after)):
        yield "more reservations"
    if _placement(before, after) != _placement(after, before):
        yield "another placement"
    if _host_ports(after) - _host_ports(before):
        yield "other ports of its nodes"
    if _started_first(view, after) > _started_first(view, before):
        yield "more tasks that start before the old ones stop"
    if stack_of(old) != stack_of(new):
        yield "another stack"


def _reserved(spec: ServiceSpec) -> Resources:
    return (spec.task_template.resources or ResourceRequirements()).reservations or Resources()


def _reserves_more(old: Resources, new: Resources) -> bool:
    left = list(old.generic_resources or ())
    for each in new.generic_resources or ():
        if each not in left:
            return True
        left.remove(each)
    return new.nano_cpus > old.nano_cpus or new.memory_bytes > old.memory_bytes


def _placement(spec: ServiceSpec, other: ServiceSpec) -> Placement:
    """Return the placement in a form that compares. Platforms come with an image: a new one has its own."""
    placement = spec.task_template.placement or Placement()
    same_image = spec.task_template.image == other.task_template.image
    return replace(
        placement,
        constraints=sorted(placement.constraints or ()),
        preferences=placement.preferences or None,
        platforms=(placement.platforms or None) if same_image else None,
    )


def _host_ports(spec: ServiceSpec) -> set[tuple[str, int]]:
    fixed = (port for port in spec.ports if port.publish_mode == "host" and port.published_port)
    return {(port.protocol or "tcp", port.published_port) for port in fixed}


def _started_first(view: View, spec: ServiceSpec) -> int:
    """Count the tasks that an update or a rollback runs beside the ones that they replace."""
    configs = map(update_config, (spec.update_config, spec.rollback_config))
    first = (config for config in configs if config.order == "start-first")
    return max((config.parallelism or max_tasks(view, spec) for config in first), default=0)
