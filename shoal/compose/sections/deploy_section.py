"""Read a service's `deploy` section, and convert its mode, updates, restarts, placement and resources for the
API."""

from cluster.errors import InvalidArgument
from cluster.spec import (
    DiscreteResource,
    GenericResource,
    GlobalJobMode,
    GlobalMode,
    Limits,
    Placement,
    PlacementPreference,
    ReplicatedJobMode,
    ReplicatedMode,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    ServiceMode,
    SpreadOver,
    UpdateConfig,
)
from cluster.values import quantities
from cluster.values.quantities import duration, whole
from shoal.compose.sections.container_options import read_requests
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node
from shoal.compose.syntax.reading import Config

_UPDATE: dict[str, reading.Reader] = {
    "parallelism": reading.count,
    "delay": lambda node: _unless_none(reading.duration(node)),
    "failure_action": reading.text,
    "monitor": lambda node: _unless_none(reading.duration(node)),
    "max_failure_ratio": reading.ratio,
    "order": reading.choice("stop-first", "start-first"),
}
_RESTART: dict[str, reading.Reader] = {
    "condition": reading.text,
    "delay": reading.duration,
    "max_attempts": reading.count,
    "window": reading.duration,
}
_PLACEMENT: dict[str, reading.Reader] = {
    "constraints": reading.strings,
    "preferences": lambda node: reading.items(
        node, lambda item: reading.section(item, {"spread": reading.text})
    ),
    "max_replicas_per_node": reading.count,
}
_DISCRETE: dict[str, reading.Reader] = {"kind": reading.text, "value": reading.count}
_GENERIC: dict[str, reading.Reader] = {
    "discrete_resource_spec": lambda node: reading.section(node, _DISCRETE, ("value",))
}
_AMOUNTS: dict[str, reading.Reader] = {"cpus": reading.cpus, "memory": reading.size}
_RESOURCES: dict[str, reading.Reader] = {
    "limits": lambda node: reading.section(node, {**_AMOUNTS, "pids": reading.integer}),
    "reservations": lambda node: reading.section(
        node,
        {
            **_AMOUNTS,
            "generic_resources": lambda inner: reading.items(
                inner, lambda item: reading.section(item, _GENERIC)
            ),
            "devices": read_requests,
        },
    ),
}
_DEPLOY: dict[str, reading.Reader] = {
    "mode": reading.choice("replicated", "global", "replicated-job", "global-job"),
    "replicas": reading.count,
    "labels": reading.labels,
    "update_config": lambda node: reading.section(node, _UPDATE, ("parallelism",)),
    "rollback_config": lambda node: reading.section(node, _UPDATE, ("parallelism",)),
    "restart_policy": lambda node: reading.section(node, _RESTART, ("max_attempts",)),
    "placement": lambda node: reading.section(node, _PLACEMENT),
    "resources": lambda node: reading.section(node, _RESOURCES, ("limits", "reservations")),
    "endpoint_mode": reading.text,
}
FIELDS = tuple(_DEPLOY)
_CONDITIONS = {"": "", "no": "", "always": "any", "unless-stopped": "any", "on-failure": "on-failure"}
"""Of a service's own `restart`."""


def read(node: Node) -> Config:
    """Read the `deploy` section into its long form."""
    return reading.section(node, _DEPLOY, ("replicas", "update_config", "rollback_config", "restart_policy"))


def _unless_none(length: str) -> str:
    return "" if length == "0s" else length


def mode(deploy: Config) -> ServiceMode:
    """Return the service's mode. Raises InvalidArgument."""
    word, replicas = deploy.get("mode", "replicated"), deploy.get("replicas")
    if word.startswith("global") and replicas is not None:
        raise InvalidArgument("replicas can only be used with replicated or replicated-job mode")
    match word:
        case "global":
            return ServiceMode(global_=GlobalMode())
        case "global-job":
            return ServiceMode(global_job=GlobalJobMode())
        case "replicated-job":
            return ServiceMode(
                replicated_job=ReplicatedJobMode(max_concurrent=replicas, total_completions=replicas)
            )
        case _:
            return ServiceMode(replicated=ReplicatedMode(replicas=replicas))


def update(config: Config | None) -> UpdateConfig | None:
    """Return the settings of an update or a rollback."""
    if config is None:
        return None
    return UpdateConfig(
        parallelism=config.get("parallelism", 1),
        delay=duration(config.get("delay", "0")),
        failure_action=config.get("failure_action", ""),
        monitor=duration(config["monitor"]) if "monitor" in config else None,
        max_failure_ratio=config.get("max_failure_ratio", 0.0),
        order=config.get("order", ""),
    )


def restart(policy: Config | None, word: str) -> RestartPolicy | None:
    """Return the restart policy: the section's, or what the service's own `restart` says. Raises
    InvalidArgument."""
    if policy is not None:
        return RestartPolicy(
            condition=policy.get("condition", ""),
            delay=duration(policy["delay"]) if "delay" in policy else None,
            max_attempts=policy.get("max_attempts"),
            window=duration(policy["window"]) if "window" in policy else None,
        )
    name, _, attempts = word.partition(":")
    times = whole(attempts or "0")
    if name not in _CONDITIONS or times is None:
        raise InvalidArgument(
            f"{word!r} is no restart policy: write no, always, unless-stopped, on-failure or on-failure:TIMES"
        )
    if not _CONDITIONS[name]:
        return None
    return RestartPolicy(condition=_CONDITIONS[name], max_attempts=times or None)


def placement(given: Config) -> Placement:
    """Return the placement, which says where tasks may run."""
    preferences = [
        PlacementPreference(spread=SpreadOver(spread_descriptor=item.get("spread", "")))
        for item in given.get("preferences", ())
    ]
    return Placement(
        constraints=given.get("constraints"),
        preferences=preferences or None,
        max_replicas=given.get("max_replicas_per_node", 0),
    )


def resources(given: Config) -> ResourceRequirements:
    """Return a service's limits and reservations."""
    limits, reserved = given.get("limits"), given.get("reservations")
    generic = [
        GenericResource(discrete_resource_spec=DiscreteResource(**item.get("discrete_resource_spec", {})))
        for item in (reserved or {}).get("generic_resources", ())
    ]
    return ResourceRequirements(
        limits=None
        if limits is None
        else Limits(
            nano_cpus=_cpus(limits), memory_bytes=int(limits.get("memory", 0)), pids=limits.get("pids", 0)
        ),
        reservations=None
        if reserved is None
        else Resources(
            nano_cpus=_cpus(reserved),
            memory_bytes=int(reserved.get("memory", 0)),
            generic_resources=generic or None,
        ),
        swap_bytes=given.get("swap_bytes"),
        memory_swappiness=given.get("memory_swappiness"),
    )


def _cpus(amounts: Config) -> int:
    return quantities.nano_cpus(amounts["cpus"]) if "cpus" in amounts else 0
