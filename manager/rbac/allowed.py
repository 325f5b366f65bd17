"""This allow list has the fields and `shoal.*` labels that a user below admin may put into a spec.

A field that does not stand here takes the role admin, as does one that only a newer release knows. A label
that is no option has no effect, and is the user's own.
"""

from collections.abc import Callable, Mapping
from typing import Any

from cluster import spec
from cluster.extensions.options import Who
from cluster.extensions.registry import extension_of
from cluster.rbac import UserRole
from cluster.spec.base import Spec
from manager.rbac import needs
from manager.rbac.needs import Context, Need, Needs
from manager.store import View

Rule = Callable[[Context, Any], Needs]
"""A rule judges a field that has a value, given its struct. Structs within the value are judged besides."""
_ROLES = {Who.DEPLOYER: UserRole.DEPLOYER, Who.ADMIN: UserRole.ADMIN}


def _any(_: Context, __: object) -> Needs:
    return iter(())


def _never(what: str, *, power: bool = True) -> Rule:
    return lambda _, __: iter((Need(what, power=power),))


def _service_labels(context: Context, service: spec.ServiceSpec) -> Needs:
    labels = service.labels or {}
    yield from needs.of_container_options(context, labels)
    yield from needs.of_sharing(labels)
    for key, value in labels.items():
        extension = extension_of(key)
        if extension is None or (option := extension.find(key)) is None:
            continue
        if (role := _ROLES.get(option.who or extension.who)) is not None:
            yield Need(f"the label {key}", role, power=False, value=value)


def _labels(_: Context, owner: Any) -> Needs:
    return needs.of_sharing(owner.labels)


def _config_from(_: Context, network: spec.NetworkSpec) -> Needs:
    if network.config_from is not None and network.config_from.network:
        yield Need("the settings of a node's network", power=False)


def _ipam_options(_: Context, ipam: spec.IPAM) -> Needs:
    yield from (Need(f"the IPAM option {name}", power=False) for name in ipam.options or ())


def _fields(harmless: str = "", **judged: Rule) -> Mapping[str, Rule]:
    return {**dict.fromkeys(harmless.split(), _any), **judged}


FIELDS: Mapping[type[Spec], Mapping[str, Rule]] = {
    spec.ServiceSpec: _fields(
        "name task_template mode update_config rollback_config networks endpoint_spec", labels=_service_labels
    ),
    spec.ServiceMode: _fields("replicated global_ replicated_job global_job"),
    spec.ReplicatedMode: _fields("replicas"),
    spec.GlobalMode: _fields(),
    spec.ReplicatedJobMode: _fields("max_concurrent total_completions"),
    spec.GlobalJobMode: _fields(),
    spec.UpdateConfig: _fields("parallelism delay failure_action monitor max_failure_ratio order"),
    spec.EndpointSpec: _fields("mode ports"),
    spec.PortConfig: _fields("name protocol target_port published_port publish_mode"),
    spec.TaskSpec: _fields(
        "container_spec resources restart_policy placement force_update networks",
        runtime=needs.of_runtime,
        log_driver=needs.of_log,
    ),
    spec.DriverConfig: _fields("name options"),  # the field that has it judges it
    spec.NetworkAttachmentConfig: _fields(
        "aliases", target=needs.of_attachment, driver_opts=needs.of_interface
    ),
    spec.ResourceRequirements: _fields("limits reservations swap_bytes memory_swappiness"),
    spec.Limits: _fields("nano_cpus memory_bytes pids"),
    spec.Resources: _fields("nano_cpus memory_bytes generic_resources"),
    spec.GenericResource: _fields("named_resource_spec discrete_resource_spec"),
    spec.NamedResource: _fields("kind value"),
    spec.DiscreteResource: _fields("kind value"),
    spec.RestartPolicy: _fields("condition delay max_attempts window"),
    spec.Placement: _fields("constraints preferences max_replicas platforms"),
    spec.PlacementPreference: _fields("spread"),
    spec.SpreadOver: _fields("spread_descriptor"),
    spec.Platform: _fields("architecture os"),
    spec.ContainerSpec: _fields(
        """image labels command args hostname env dir user groups privileges tty open_stdin read_only mounts
        stop_signal stop_grace_period healthcheck hosts dns_config secrets configs isolation init sysctls
        capability_drop ulimits""",  # only sysctls of the container's own namespaces pass validation
        oom_score_adj=needs.of_oom_score,
        capability_add=needs.of_capabilities,
    ),
    spec.Mount: _fields(
        """source target read_only consistency bind_options volume_options tmpfs_options image_options
        cluster_options""",
        type=needs.of_mount,
    ),
    spec.BindOptions: _fields(  # they count only for a bind mount
        "propagation non_recursive create_mountpoint read_only_non_recursive read_only_force_recursive"
    ),
    spec.VolumeOptions: _fields("no_copy labels driver_config subpath"),
    spec.TmpfsOptions: _fields("size_bytes mode options"),
    spec.ImageOptions: _fields("subpath"),
    spec.ClusterOptions: _fields(),
    spec.HealthConfig: _fields("test interval timeout retries start_period start_interval"),
    spec.DNSConfig: _fields("nameservers search options"),
    spec.SecretReference: _fields("file secret_id secret_name"),
    spec.ConfigReference: _fields("file runtime config_id config_name"),
    spec.FileTarget: _fields("name uid gid mode"),
    spec.Ulimit: _fields("soft hard", name=needs.of_ulimit),
    spec.Privileges: _fields(
        "no_new_privileges",
        credential_spec=_never("a credential spec"),
        selinux_context=_never("SELinux labels"),
        seccomp=needs.of_seccomp,
        app_armor=needs.of_app_armor,
    ),
    spec.CredentialSpec: _fields("config file registry"),
    spec.SELinuxContext: _fields("disable user role type level"),
    spec.SeccompOptions: _fields("mode profile"),
    spec.AppArmorOptions: _fields("mode"),
    spec.NetworkSpec: _fields(
        "name scope internal attachable ipam enable_ipv4 enable_ipv6",
        labels=_labels,
        driver=needs.of_network_driver,
        ingress=_never("the role of the ingress network", power=False),
        config_only=_never("settings for other networks", power=False),
        config_from=_config_from,
        options=needs.of_network_options,
    ),
    spec.NetworkReference: _fields("network"),
    spec.IPAM: _fields("driver config", options=_ipam_options),
    spec.IPAMConfig: _fields("ip_range gateway auxiliary_addresses", subnet=needs.of_subnet),
    spec.SecretSpec: _fields("name data templating", labels=_labels, driver=_never("a driver", power=False)),
    spec.ConfigSpec: _fields("name data templating", labels=_labels),
}


def needs_of(view: View, specification: Spec) -> list[Need]:
    """Return what in a specification takes more than the role deployer. `view` is the whole state."""
    service = specification if isinstance(specification, spec.ServiceSpec) else spec.ServiceSpec()
    return list(dict.fromkeys(_walk(Context(view, service), specification)))


def _walk(context: Context, struct: Spec) -> Needs:
    rules = FIELDS.get(type(struct), {})
    for name, shown in zip(struct.__struct_fields__, struct.__struct_encode_fields__, strict=True):
        value = getattr(struct, name)
        if not value:  # a struct counts as a value even when it is empty
            continue
        if name not in rules:
            yield Need(
                "fields of a newer version of Shoal" if name == "unknown_fields" else f"the field {shown}"
            )
            continue
        yield from rules[name](context, struct)
        for each in value if isinstance(value, list) else (value,):
            if isinstance(each, Spec):
                yield from _walk(context, each)
