"""Converts a service's `deploy` section for the API: mode, updates, restarts, placement and resources."""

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
from cluster.values.quantities import duration, nano_cpus, whole
from shoal.compose.syntax.long_form import LongDeploy, LongPlacement, LongResources, LongRestart, LongUpdate

_CONDITIONS = {"": "", "no": "", "always": "any", "unless-stopped": "any", "on-failure": "on-failure"}
"""Of a service's own `restart`."""


def mode(deploy: LongDeploy) -> ServiceMode:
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


def update(config: LongUpdate | None) -> UpdateConfig | None:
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


def restart(policy: LongRestart | None, word: str) -> RestartPolicy | None:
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


def placement(given: LongPlacement) -> Placement:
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


def resources(given: LongResources) -> ResourceRequirements:
    """Return a service's limits and reservations."""
    limits, reserved = given.get("limits", {}), given.get("reservations", {})
    generic = [
        GenericResource(discrete_resource_spec=DiscreteResource(**item.get("discrete_resource_spec", {})))
        for item in reserved.get("generic_resources", ())
    ]
    most = Limits(
        nano_cpus=nano_cpus(limits.get("cpus", "0")),
        memory_bytes=int(limits.get("memory", 0)),
        pids=limits.get("pids", 0),
    )
    least = Resources(
        nano_cpus=nano_cpus(reserved.get("cpus", "0")),
        memory_bytes=int(reserved.get("memory", 0)),
        generic_resources=generic or None,
    )
    return ResourceRequirements(
        limits=most if "limits" in given else None,
        reservations=least if "reservations" in given else None,
        swap_bytes=given.get("swap_bytes"),
        memory_swappiness=given.get("memory_swappiness"),
    )
