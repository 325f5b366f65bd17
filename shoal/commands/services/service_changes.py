"""Apply the flags of `service update` that add to and remove from a service's lists."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TypeVar

from cluster.errors import InvalidArgument
from cluster.spec import (
    ContainerSpec,
    DNSConfig,
    EndpointSpec,
    GenericResource,
    Mount,
    NetworkAttachmentConfig,
    Placement,
    PortConfig,
    Privileges,
    ResourceRequirements,
    ServiceSpec,
    TaskSpec,
)
from cluster.values.pairs import labels, pairs
from shoal.client.typed import changed
from shoal.commands.services.service_spec import (
    Flags,
    capabilities,
    counted,
    given_variables,
    with_generic,
    with_replicas,
    with_settings,
)

T = TypeVar("T")


def updated(spec: ServiceSpec, flags: Flags, environment: Mapping[str, str]) -> ServiceSpec:
    """Return the spec that `service update` posts: `spec` changed by the flags that were given.

    In `flags`, what is added has ids (see references.py), as have networks that are taken away.

    Raises:
        InvalidArgument: a flag does not fit the service, or another flag.
    """
    result = with_settings(spec, flags)
    if flags["replicas"] is not None:
        result = with_replicas(result, flags["replicas"])
    task = result.task_template
    endpoint = result.endpoint_spec
    if flags["publish_add"] or flags["publish_rm"]:
        endpoint = endpoint or EndpointSpec()
        endpoint = changed(endpoint, ports=_ports(endpoint.ports or (), flags))
    return changed(
        result,
        labels=_mapped(result.labels, flags, "label", labels),
        task_template=changed(
            task,
            container_spec=_container(task.container_spec or ContainerSpec(), flags, environment),
            networks=_networks(task.networks or (), flags),
            placement=_placement(task, flags),
            resources=_generic(task.resources, flags),
            force_update=task.force_update + 1 if flags["force"] else None,
        ),
        endpoint_spec=endpoint,
    )


def _container(there: ContainerSpec, flags: Flags, environment: Mapping[str, str]) -> ContainerSpec:
    added, dropped = _capabilities(there, flags)
    ulimits = {one.name: one for one in there.ulimits or ()}
    ulimits = {name: one for name, one in ulimits.items() if name not in _names(flags["ulimit_rm"])}
    ulimits |= {one.name: one for one in flags["ulimit_add"]}
    secrets = [one for one in there.secrets or () if one.secret_name not in flags["secret_rm"]]
    gone = flags["config_rm"]
    configs = [one for one in there.configs or () if one.runtime is not None or one.config_name not in gone]
    privileges = there.privileges
    if flags["credential_spec"] is not None:
        configs = [one for one in configs if one.runtime is None]
        privileges = changed(privileges or Privileges(), credential_spec=flags["credential_spec"])
    return changed(
        there,
        image=flags["image"],
        args=flags["args"],
        env=_variables(there.env or (), flags, environment),
        labels=_mapped(there.labels, flags, "container_label", labels),
        sysctls=_mapped(there.sysctls, flags, "sysctl", pairs),
        ulimits=[ulimits[name] for name in sorted(ulimits)],
        mounts=_mounts(there.mounts or (), flags),
        groups=_listed(there.groups, flags, "group"),
        hosts=_hosts(there.hosts or (), flags),
        dns_config=_resolver(there.dns_config, flags),
        secrets=[*secrets, *flags["secret_add"]],
        configs=[*configs, *flags["config_add"]],
        capability_add=added,
        capability_drop=dropped,
        privileges=privileges,
    )


def _names(items: Iterable[str]) -> set[str]:
    return {item.partition("=")[0] for item in items}


def _mapped(
    there: Mapping[str, str] | None,
    flags: Flags,
    name: str,
    read: Callable[[Iterable[str], str], dict[str, str]],
) -> dict[str, str] | None:
    """Labels and the like: what is taken away goes first, so that it may come again."""
    add, remove = flags[f"{name}_add"], _names(flags[f"{name}_rm"])
    if not add and not remove:
        return None
    kept = {key: value for key, value in (there or {}).items() if key not in remove}
    return kept | read(add, f"--{name.replace('_', '-')}-add")


def _listed(there: Sequence[str] | None, flags: Flags, name: str) -> list[str] | None:
    """Plain words, each once and sorted, so that an update that changes nothing replaces no task."""
    add, remove = flags[f"{name}_add"], flags[f"{name}_rm"]
    return sorted({*(there or ()), *add}.difference(remove)) if add or remove else None


def _variables(there: Sequence[str], flags: Flags, environment: Mapping[str, str]) -> list[str] | None:
    add, remove = flags["env_add"], flags["env_rm"]
    if not add and not remove:
        return None
    by_name = {item.partition("=")[0]: item for item in there}
    by_name = {name: item for name, item in by_name.items() if name not in remove}
    return list(
        (by_name | {item.partition("=")[0]: item for item in given_variables(add, environment)}).values()
    )


def _mounts(there: Sequence[Mount], flags: Flags) -> list[Mount] | None:
    add, remove = flags["mount_add"], flags["mount_rm"]
    if not add and not remove:
        return None
    added = {mount.target: mount for mount in add}
    if len(added) < len(add):
        raise InvalidArgument("--mount-add: two mounts have the same target")
    by_target = {mount.target: mount for mount in there} | added
    return sorted(
        (mount for target, mount in by_target.items() if target not in remove),
        key=lambda mount: (mount.source, mount.target),
    )


def _hosts(there: Sequence[str], flags: Flags) -> list[str] | None:
    """Lines of /etc/hosts in their order. `NAME` takes the name away everywhere, `NAME:ADDRESS` there."""
    add, remove = flags["host_add"], flags["host_rm"]
    if not add and not remove:
        return None
    gone = [(name, place) for name, _, place in (text.partition(":") for text in remove)]
    kept = []
    for line in there:
        place, *names = line.split()
        names = [name for name in names if (name, place) not in gone and (name, "") not in gone]
        if names:
            kept.append(" ".join((place, *names)))
    return list(dict.fromkeys((*kept, *add)))


def _resolver(there: DNSConfig | None, flags: Flags) -> DNSConfig | None:
    there = there or DNSConfig()
    resolver = changed(
        there,
        nameservers=_listed(there.nameservers, flags, "dns"),
        search=_listed(there.search, flags, "dns_search"),
        options=_listed(there.options, flags, "dns_option"),
    )
    return resolver if resolver != there else None


def _capabilities(there: ContainerSpec, flags: Flags) -> tuple[list[str] | None, list[str] | None]:
    """Those that are added and dropped. What was dropped and is now added is in neither, and the reverse."""
    add, drop = set(flags["cap_add"]), set(flags["cap_drop"])
    if not add and not drop:
        return None, None
    added = set() if "RESET" in add else set(there.capability_add or ())
    dropped = set() if "RESET" in drop else set(there.capability_drop or ())
    add, drop = add - {"RESET"}, drop - add - {"RESET"}
    now_added = (added - drop) | (add - dropped)
    now_dropped = (dropped - add) | (drop - added)
    return capabilities(now_added) or [], capabilities(now_dropped) or []


def _placement(task: TaskSpec, flags: Flags) -> Placement | None:
    there = task.placement or Placement()
    gone = flags["placement_pref_rm"]
    preferences = None
    if flags["placement_pref_add"] or gone:
        kept = [one for one in there.preferences or () if one not in gone]
        preferences = [*kept, *flags["placement_pref_add"]]
    placement = changed(
        there, constraints=_listed(there.constraints, flags, "constraint"), preferences=preferences
    )
    return placement if placement != there else None


def _generic(there: ResourceRequirements | None, flags: Flags) -> ResourceRequirements | None:
    add, remove = flags["generic_resource_add"], flags["generic_resource_rm"]
    if not add and not remove:
        return None
    reserved = there.reservations if there else None
    by_kind = {_kind(one): one for one in (reserved.generic_resources or () if reserved else ())}
    by_kind |= {_kind(one): one for one in counted(add)}
    for kind in remove:
        if kind not in by_kind:
            raise InvalidArgument(f"--generic-resource-rm {kind}: the service doesn't ask for it")
        del by_kind[kind]
    return with_generic(there, list(by_kind.values()))


def _kind(one: GenericResource) -> str:
    resource = one.discrete_resource_spec or one.named_resource_spec
    return resource.kind if resource else ""


def _networks(there: Sequence[NetworkAttachmentConfig], flags: Flags) -> list[NetworkAttachmentConfig] | None:
    add, remove = flags["network_add"], flags["network_rm"]
    if not add and not remove:
        return None
    by_target = {one.target: one for one in there if one.target not in remove}
    for one in add:
        if one.target in by_target:
            raise InvalidArgument(f"--network-add: the service is already attached to network {one.target}")
        by_target[one.target] = one
    return [by_target[target] for target in sorted(by_target)]


def _ports(there: Sequence[PortConfig], flags: Flags) -> list[PortConfig]:
    """A port that is already published there leads to its new target."""
    kept = list(there)
    for gone in (port for given in flags["publish_rm"] for port in given):
        same = [one for one in kept if _target(one) == _target(gone)]
        exact = [one for one in same if one.publish_mode == gone.publish_mode]
        kept = [one for one in kept if one not in (exact or same)]
    for port in (port for given in flags["publish_add"] for port in given):
        kept = [one for one in kept if not port.published_port or _place(one) != _place(port)]
        kept.append(port)
    return sorted(dict.fromkeys(kept), key=lambda one: (*_place(one), *_target(one)))


def _target(port: PortConfig) -> tuple[int, str]:
    return port.target_port, port.protocol


def _place(port: PortConfig) -> tuple[int, str, str]:
    return port.published_port, port.protocol, port.publish_mode
