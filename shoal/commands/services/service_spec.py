"""Build a service's spec from the flags of `service create`, and from those that `service update` shares."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from cluster.api.spec_json import spec_json
from cluster.defaults import RESTART_CONDITION, RESTART_DELAY
from cluster.errors import InvalidArgument
from cluster.spec import (
    ContainerSpec,
    DNSConfig,
    DriverConfig,
    EndpointSpec,
    GenericResource,
    GlobalJobMode,
    GlobalMode,
    HealthConfig,
    Limits,
    Placement,
    Privileges,
    ReplicatedJobMode,
    ReplicatedMode,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    effective,
    generic_resources,
)
from cluster.values.pairs import labels, pair, pairs
from shoal.client.api import scaled
from shoal.client.typed import changed, typed
from shoal.commands.services.service_extensions import with_extension_flags

Flags = Mapping[str, Any]
"""A command's flags by click's names; a flag that was not given is None, False or empty."""

_RESTART = RestartPolicy(condition=RESTART_CONDITION, delay=RESTART_DELAY, max_attempts=0)
_PROGRESS = effective.update_config(None)
"""What docker sends beside the one flag that is given."""

_RESTART_FLAGS = ("condition", "delay", "max_attempts", "window")
_PROGRESS_FLAGS = ("parallelism", "delay", "monitor", "failure_action", "max_failure_ratio", "order")
_HEALTH_FLAGS = ("interval", "timeout", "retries", "start_period", "start_interval")


def created(
    image: str,
    arguments: Sequence[str],
    flags: Flags,
    variables: Sequence[str],
    environment: Mapping[str, str],
) -> ServiceSpec:
    """Return the specification that `service create` posts; networks, secrets and configs by name.

    Args:
        variables: what the files of `--env-file` say.
        environment: the caller's, from which `--env NAME` takes its value.

    Raises:
        InvalidArgument: two flags contradict each other.
    """
    add, drop = set(flags["cap_add"]) - {"RESET"}, set(flags["cap_drop"]) - {"RESET"}
    container = ContainerSpec(
        image=image,
        args=list(arguments) or None,
        env=_environment(variables, given_variables(flags["env"], environment)) or None,
        labels=labels(flags["container_label"], "--container-label") or None,
        groups=list(flags["group"]) or None,
        mounts=list(flags["mount"]) or None,
        hosts=list(flags["host"]) or None,
        sysctls=pairs(flags["sysctl"], "--sysctl") or None,
        ulimits=sorted({one.name: one for one in flags["ulimit"]}.values(), key=lambda one: one.name) or None,
        capability_add=capabilities(add),
        capability_drop=capabilities((drop if "ALL" not in drop else {"ALL"}) - add),
        secrets=list(flags["secret"]) or None,
        configs=list(flags["config"]) or None,
        init=False,
    )
    if flags["dns"] or flags["dns_option"] or flags["dns_search"]:
        dns = DNSConfig(
            nameservers=list(flags["dns"]),
            search=list(flags["dns_search"]),
            options=list(flags["dns_option"]),
        )
        container = changed(container, dns_config=dns)
    if (credential := flags["credential_spec"]) is not None and credential != type(credential)():
        container = changed(container, privileges=Privileges(credential_spec=credential))
    placement = Placement(
        constraints=list(flags["constraint"]) or None, preferences=list(flags["placement_pref"]) or None
    )
    task = TaskSpec(
        container_spec=container,
        placement=placement if placement != Placement() else None,
        networks=sorted(flags["network"], key=lambda one: one.target) or None,
        resources=with_generic(None, counted(flags["generic_resource"]))
        if flags["generic_resource"]
        else None,
    )
    spec = ServiceSpec(
        name=flags["name"] or "",
        labels=labels(flags["label"], "--label") or None,
        task_template=task,
        mode=_mode(flags),
        endpoint_spec=EndpointSpec(mode="vip", ports=[port for given in flags["publish"] for port in given]),
    )
    return with_settings(spec, flags)


def _mode(flags: Flags) -> ServiceMode:
    mode, replicas, concurrent = flags["mode"], flags["replicas"], flags["max_concurrent"]
    if replicas is not None and mode in ("global", "global-job"):
        raise InvalidArgument(f"--replicas does not go with --mode {mode}, which runs one task on every node")
    if flags["replicas_max_per_node"] and mode in ("global", "global-job"):
        raise InvalidArgument(f"--replicas-max-per-node does not go with --mode {mode}")
    if concurrent is not None and mode != "replicated-job":
        raise InvalidArgument("--max-concurrent goes with --mode replicated-job only")
    if mode.endswith("job") and any(
        flags[f"{kind}_{name}"] is not None for kind in ("update", "rollback") for name in _PROGRESS_FLAGS
    ):
        raise InvalidArgument(
            "jobs are never updated step by step: --update-* and --rollback-* don't go with them"
        )
    match mode:
        case "global":
            return ServiceMode(global_=GlobalMode())
        case "global-job":
            return ServiceMode(global_job=GlobalJobMode())
        case "replicated-job":
            at_once = replicas if concurrent is None else concurrent
            return ServiceMode(
                replicated_job=ReplicatedJobMode(max_concurrent=at_once, total_completions=replicas)
            )
    return ServiceMode(replicated=ReplicatedMode(replicas=replicas))


def given_variables(items: Iterable[str], environment: Mapping[str, str]) -> list[str]:
    """Return the variables of `--env`; a name alone takes its value from the caller's environment, if it is
    there."""
    variables = []
    for item in items:
        name, value = pair(item, "--env")
        variables.append(f"{name}={environment[name]}" if value is None and name in environment else item)
    return variables


def _environment(files: Sequence[str], flags: Sequence[str]) -> list[str]:
    """The last of each name counts, at its place."""
    by_name: dict[str, str] = {}
    for item in (*files, *flags):
        name = item.partition("=")[0]
        if by_name.get(name) != item:
            by_name.pop(name, None)
            by_name[name] = item
    return list(by_name.values())


def capabilities(names: Iterable[str]) -> list[str] | None:
    """Return capabilities sorted; ALL stands for every other."""
    unique = sorted(set(names))
    return ["ALL"] if "ALL" in unique else unique or None


def counted(texts: Sequence[str]) -> list[GenericResource]:
    """Parse `--generic-resource`, which may ask for numbers only. Raises InvalidArgument."""
    parsed = generic_resources.parse(texts)
    for each in parsed:
        if (named := each.named_resource_spec) is not None:
            raise InvalidArgument(f"{named.kind}={named.value}: a service asks for a number, not for a name")
    return parsed


def with_generic(
    resources: ResourceRequirements | None, generic: list[GenericResource]
) -> ResourceRequirements:
    """Return resource requirements that reserve these generic resources."""
    current = resources or ResourceRequirements()
    return changed(
        current, reservations=changed(current.reservations or Resources(), generic_resources=generic)
    )


def with_settings(spec: ServiceSpec, flags: Flags) -> ServiceSpec:
    """Return the spec with the flags applied that create and update have in common.

    Raises:
        InvalidArgument: two of them contradict each other.
    """
    task = spec.task_template
    container = changed(
        task.container_spec or ContainerSpec(),
        command=flags["entrypoint"],
        hostname=flags["hostname"],
        user=flags["user"],
        dir=flags["workdir"],
        read_only=flags["read_only"],
        tty=flags["tty"],
        init=flags["init"],
        stop_signal=flags["stop_signal"],
        stop_grace_period=flags["stop_grace_period"],
        isolation=flags["isolation"],
        oom_score_adj=flags["oom_score_adj"],
    )
    container = changed(container, healthcheck=_health(container.healthcheck, flags))
    placement = task.placement
    if flags["replicas_max_per_node"] is not None:
        placement = changed(placement or Placement(), max_replicas=flags["replicas_max_per_node"])
    task = changed(
        task,
        container_spec=container,
        resources=_resources(task.resources, flags),
        restart_policy=_with_flags(task.restart_policy, _RESTART, "restart", _RESTART_FLAGS, flags),
        placement=placement,
        log_driver=_log_driver(flags),
    )
    endpoint = spec.endpoint_spec
    if flags["endpoint_mode"] is not None:
        endpoint = changed(endpoint or EndpointSpec(), mode=flags["endpoint_mode"].lower())
    return changed(
        replace(spec, labels=with_extension_flags(spec.labels, flags) or None),
        task_template=task,
        update_config=_with_flags(spec.update_config, _PROGRESS, "update", _PROGRESS_FLAGS, flags),
        rollback_config=_with_flags(spec.rollback_config, _PROGRESS, "rollback", _PROGRESS_FLAGS, flags),
        endpoint_spec=endpoint,
    )


def _with_flags(there: Any, usual: Any, prefix: str, names: Sequence[str], flags: Flags) -> Any:
    """A part of the specification with its flags; what isn't given is as it was, or as docker has it."""
    given = {name: flags[f"{prefix}_{name}"] for name in names}
    return there if all(value is None for value in given.values()) else changed(there or usual, **given)


def _log_driver(flags: Flags) -> DriverConfig | None:
    if flags["log_driver"]:
        return DriverConfig(name=flags["log_driver"], options=pairs(flags["log_opt"], "--log-opt"))
    if flags["log_opt"]:
        raise InvalidArgument("--log-opt needs --log-driver")
    return None


def _health(there: HealthConfig | None, flags: Flags) -> HealthConfig | None:
    given = {name: flags[f"health_{name}"] for name in _HEALTH_FLAGS}
    command = flags["health_cmd"]
    if command is None and all(value is None for value in given.values()):
        return HealthConfig(test=["NONE"]) if flags["no_healthcheck"] else there
    if flags["no_healthcheck"]:
        raise InvalidArgument("--no-healthcheck does not go with --health-*")
    health = there or HealthConfig()
    if command is not None or health.test == ["NONE"]:
        health = changed(health, test=["CMD-SHELL", command] if command else [])
    return changed(health, **given)


def _resources(there: ResourceRequirements | None, flags: Flags) -> ResourceRequirements | None:
    limits = {name: flags[f"limit_{flag}"] for name, flag in _LIMITS}
    reserved = {name: flags[f"reserve_{flag}"] for name, flag in _RESERVATIONS}
    swap, swappiness = flags["memory_swap"], flags["memory_swappiness"]
    if all(value is None for value in (*limits.values(), *reserved.values(), swap, swappiness)):
        return there
    current = there or ResourceRequirements()
    return changed(
        current,
        limits=changed(current.limits or Limits(), **limits),
        reservations=changed(current.reservations or Resources(), **reserved),
        swap_bytes=swap,
        memory_swappiness=swappiness,
    )


_LIMITS = (("nano_cpus", "cpu"), ("memory_bytes", "memory"), ("pids", "pids"))
_RESERVATIONS = (("nano_cpus", "cpu"), ("memory_bytes", "memory"))


def with_replicas(spec: ServiceSpec, replicas: int) -> ServiceSpec:
    """Return the specification with another number of replicas. Raises InvalidArgument for a global one."""
    return changed(spec, mode=typed(scaled(spec_json(spec), replicas), ServiceSpec).mode)
