"""A user of single stacks may not create, take or shadow a name of another stack. Pure.

Only what a write adds is checked. A refusal says that something is taken, never by whom.
"""

from collections.abc import Iterator

from cluster.errors import Conflict, FailedPrecondition, Forbidden, InvalidArgument
from cluster.extensions.depends_on import depends_on, whole_name
from cluster.extensions.http import ACME, is_acme_secret
from cluster.objects import Config, Network, Secret, Service, StoreObject, Volume
from cluster.rbac import WILDCARD, Caller, has_prefix
from cluster.spec import ServiceSpec
from cluster.states import TaskState
from cluster.validation.base_domain import is_of_stack, is_reserved, own_host
from cluster.validation.ipam import check_subnets_free
from cluster.values.stack_label import STACK
from manager.allocator.ports import ports_of
from manager.constraint.ingress import ingress_of
from manager.rbac.owners import Owners, is_taken, routes_of
from manager.rbac.visible import is_shared, uses
from manager.rbac.volume_names import NamePattern, mounts_of, pattern_of
from manager.scheduler.volumes import GROUP
from manager.store import Transaction, View
from manager.store.tables import NAME, name_of, stack_of


def check_claims(tx: Transaction, old: StoreObject | None, new: StoreObject | None, caller: Caller) -> None:
    """Raise ShoalError if the write of an object touches what belongs to another stack."""
    if isinstance(new, Service):
        _check_service(tx, old if isinstance(old, Service) else None, new, caller)
    elif isinstance(secret := new or old, Secret) and _is_certificate(secret):
        raise Forbidden(
            f"{caller.name} may not use the name {secret.spec.name}: secrets named {ACME}.HOST hold the "
            "certificates that the cluster gets. Choose another name"
        )
    elif isinstance(new, Network | Secret | Config) and old is None:
        _check_new(tx, new, caller)
    elif isinstance(old, Network | Secret | Config) and new is None:
        _check_unused(tx, old, caller)


def _is_certificate(secret: Secret) -> bool:
    stem, _, version = secret.spec.name.rpartition(".")
    return is_acme_secret(secret.spec.name) or (version.isdigit() and is_acme_secret(stem))


def check_stack(obj: StoreObject, caller: Caller, *, stored: bool = False) -> None:
    """Raise Forbidden unless the object is labelled with a stack of the caller's. No label helps if it is
    `stored`."""
    if stack_of(obj) not in caller.stacks:
        hint = "" if stored else f". What you create needs `--label {STACK}={_example(caller)}`"
        hint = caller.pattern_hint(stack_of(obj)) or hint
        raise Forbidden(
            f"{caller.name} may not change {obj.kind} {name_of(obj)}: it belongs to no stack of "
            f"{', '.join(caller.stacks)}{hint}"
        )


def check_prefix(tx: Transaction, new: StoreObject, caller: Caller) -> None:
    """Refuse a new object whose name lacks the prefix of a caller's stack, before any lookup shows whether it
    is taken. Except for services, a name without an underscore goes to whoever takes it first."""
    if _is_version(tx, new):
        return  # `check_changes` judges the object that it replaces
    check_stack(new, caller)
    name = name_of(new)
    if (isinstance(new, Service) or "_" in name) and not _begins(name, caller):
        raise _foreign(caller, name)


def _is_version(tx: Transaction, new: StoreObject) -> bool:
    """Tell whether the object takes the name of one that the same write retires."""
    old = tx.base.by_name(type(new), name_of(new)) if NAME in tx.table(new.kind).indexes else None
    return old is not None and name_of(old) == name_of(new) and tx.get(type(old), old.id) is not old


def _foreign(caller: Caller, name: str) -> Forbidden:
    if _begins(name, caller):
        return Forbidden(
            f"{caller.name} may not use the name {name}: it is taken, or could be, by another stack"
        )
    return Forbidden(
        f"{caller.name} may not use the name {name}: the names of a stack begin with its name, as in "
        f"{_example(caller)}_NAME"
    )


def _example(caller: Caller) -> str:
    """Return a stack of the caller's."""
    first = caller.stacks[0]
    return first.replace(WILDCARD, "1") if first in caller.patterns else first


def _begins(name: str, caller: Caller) -> bool:
    return has_prefix(name, caller.stacks)


def _is_own_or_none(stack: str, caller: Caller) -> bool:
    return not stack or caller.may_use(stack)


def _owns(owners: Owners, name: str, caller: Caller) -> bool:
    return _begins(name, caller) and owners.of_name(name) in caller.stacks


def _check_new(tx: Transaction, new: Network | Secret | Config, caller: Caller) -> None:
    name = new.spec.name
    if "_" in name and not _is_version(tx, new) and not _owns(Owners(tx, caller.stacks), name, caller):
        raise _foreign(caller, name)
    stem, _, version = name.rpartition(".")
    newest = tx.by_name(type(new), stem) if version.isdigit() and not isinstance(new, Network) else None
    if newest is not None and stack_of(newest) not in caller.stacks:
        raise Conflict(f"the name {name} is taken")  # its old versions get such names
    if isinstance(new, Network):
        try:
            check_subnets_free(new.spec, (each for each in tx.all(Network) if each.id != new.id))
        except Forbidden:
            raise Forbidden(
                "Pool overlaps with other one on this address space: the subnet is taken"
            ) from None


def _check_unused(view: View, old: Network | Secret | Config, caller: Caller) -> None:
    """Refuse the removal of what another stack uses: the handlers have seen only the caller's services."""
    others = (each for each in view.all(Service) if stack_of(each) not in caller.stacks)
    tasks = (each for each in view.tasks_using(old.id) if stack_of(each) not in caller.stacks)
    if any(uses(each.spec, old) for each in others) or any(
        not each.desired_state.stops and each.status.state <= TaskState.RUNNING for each in tasks
    ):
        raise FailedPrecondition(f"{old.kind} {old.spec.name} is in use by a service of another stack")


def _check_service(view: View, old: Service | None, new: Service, caller: Caller) -> None:
    owners, before = Owners(view, caller.stacks, apart_from=new.id), old.spec if old else ServiceSpec()
    for name in sorted({*_service_names(new.spec)} - {*_service_names(before)}):
        if not _owns(owners, name, caller):
            raise _foreign(caller, name)
    had = {*_volumes(before)}
    for kind, source, pattern, label in _volumes(new.spec):
        if (kind, source, pattern, label) not in had and not (
            _is_own_or_none(label, caller) and _owns_volumes(view, owners, kind, pattern, caller)
        ):
            raise _foreign(caller, source)
    for alias in sorted({*_aliases(view, new.spec, caller)} - {*_aliases(view, before, caller)}):
        _check_alias(view, owners, new, alias, caller)
    wanted = {*ports_of(new)} - {*(ports_of(old) if old else ())}
    for protocol, number in sorted((each.protocol, each.published_port) for each in wanted):
        # Also in the mode host: the next task of either stack would get the other's clients.
        if number and owners.is_port_of_others(protocol, number, caller.stacks):
            raise InvalidArgument(f"port '{number}' is already in use: it is taken by another stack")
    held = routes_of(before)
    domain = ingress_of(view.cluster()).domain
    for route in (each for each in routes_of(new.spec) if each not in held):
        near = [*owners.routes_near(route, caller.stacks), *held]
        if is_of_stack(route.host, new.spec, domain):  # whoever has the names above it
            near = [each for each in near if each.host == route.host]
        elif is_reserved(route.host, domain):
            raise InvalidArgument(
                f"the host name {route.host} is taken: names below {domain} are read as SERVICE-STACK, so "
                f"this one could be another stack's. Use {own_host(new.spec, domain)}, which a route without "
                "a host name gets, or a name without a hyphen"
            )
        if is_taken(route, near, caller.stacks):
            raise InvalidArgument(
                f"the host name {route.host}{route.path.rstrip('/')} is taken: it is, or lies below or "
                "above, one of another stack"
            )


def _service_names(spec: ServiceSpec) -> Iterator[str]:
    """Yield the service's name, and those of the services whose state it waits for and is told."""
    yield from filter(None, [spec.name])
    yield from (whole_name(spec, each.name) for each in depends_on(spec.labels))


def _volumes(spec: ServiceSpec) -> Iterator[tuple[str, str, NamePattern | None, str]]:
    """Yield each named volume's type, source, names, and the stack that it would be labelled with."""
    for mount in mounts_of(spec):
        if mount.type in ("volume", "cluster") and mount.source:
            labels = (mount.volume_options.labels if mount.volume_options else None) or {}
            yield mount.type, mount.source, pattern_of(spec, mount.source), labels.get(STACK, "")


def _owns_volumes(view: View, owners: Owners, kind: str, pattern: NamePattern | None, caller: Caller) -> bool:
    if pattern is None:
        return False
    name = pattern.prefix
    if kind == "cluster" and name.startswith(GROUP):
        group = name.removeprefix(GROUP)
        members = (each for each in view.all(Volume) if each.spec.cluster.group == group)
        return _owns(owners, group, caller) and all(
            _is_own_or_none(stack_of(each), caller) for each in members
        )
    if kind == "cluster":
        return owners.of_cluster_volume(name) in caller.stacks
    if pattern.suffix is None:
        return _begins(name, caller) and owners.of_volume(name) in caller.stacks
    nested = (each for each in owners.of_longer_names(name) if not caller.may_use(each))
    fitting = (each for each in owners.labelled_volumes() if pattern.overlaps(NamePattern(each)))
    return (
        _owns(owners, name, caller)
        and not any(nested)
        and all(owners.of_volume(each) in caller.stacks for each in fitting)
    )


def _aliases(view: View, spec: ServiceSpec, caller: Caller) -> Iterator[str]:
    """Yield the aliases in networks that are not the caller's own."""
    for attachment in (*(spec.task_template.networks or ()), *(spec.networks or ())):
        network = view.get(Network, attachment.target) or view.by_name(Network, attachment.target)
        if network is not None and (stack_of(network) not in caller.stacks or is_shared(network)):
            yield from attachment.aliases or ()


def _check_alias(view: View, owners: Owners, service: Service, alias: str, caller: Caller) -> None:
    """`docker stack deploy` gives a service its short name in every network."""
    short = service.spec.name == f"{stack_of(service)}_{alias}" and _is_own_or_none(
        owners.of_name(alias), caller
    )
    if "." in alias or ("_" in alias and not short and not _owns(owners, alias, caller)):
        raise Forbidden(
            f"{caller.name} may not use the alias {alias} in a shared network: it has a dot, or could be "
            "another stack's service"
        )
    other = view.by_name(Service, alias)
    if other is not None and not short and stack_of(other) not in caller.stacks:
        raise Conflict(f"the name {alias} is taken: choose another alias")
