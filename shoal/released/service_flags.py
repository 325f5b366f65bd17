"""Adapters for the flags of `shoal service`. The first release took them as typed, and returned JSON."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.spec import ServiceSpec
from cluster.values.quantities import duration, nano_cpus, size
from shoal.client.engine.requests import Json
from shoal.client.typed import typed
from shoal.commands.services import service, service_changes, service_spec

_C = ("TaskTemplate", "ContainerSpec")
_R = ("TaskTemplate", "Resources")
_RESTART = ("TaskTemplate", "RestartPolicy")
_HEALTH = (*_C, "HealthCheck")

SCALAR_FLAGS: dict[str, tuple[tuple[str, ...], Any, str]] = {
    "hostname": ((*_C, "Hostname"), str, "The containers' hostname"),
    "user": ((*_C, "User"), str, "The user to run as: name or id, with :group"),
    "workdir": ((*_C, "Dir"), str, "The directory to start in"),
    "read_only": ((*_C, "ReadOnly"), bool, "Mount the root file system read-only"),
    "tty": ((*_C, "TTY"), bool, "Give the containers a terminal"),
    "init": ((*_C, "Init"), bool, "Run a small init as process 1"),
    "stop_signal": ((*_C, "StopSignal"), str, "The signal that asks a container to end"),
    "stop_grace_period": (
        (*_C, "StopGracePeriod"),
        duration,
        "How long it may take before it is killed: 10s",
    ),
    "limit_cpu": ((*_R, "Limits", "NanoCPUs"), nano_cpus, "At most so many CPUs: 0.5"),
    "limit_memory": ((*_R, "Limits", "MemoryBytes"), size, "At most so much memory: 64m"),
    "limit_pids": ((*_R, "Limits", "Pids"), int, "At most so many processes"),
    "reserve_cpu": ((*_R, "Reservations", "NanoCPUs"), nano_cpus, "Only on nodes with so many CPUs left"),
    "reserve_memory": ((*_R, "Reservations", "MemoryBytes"), size, "Only on nodes with so much memory left"),
    "restart_condition": (
        (*_RESTART, "Condition"),
        str,
        "When to replace a task that ended: none, on-failure, any",
    ),
    "restart_delay": ((*_RESTART, "Delay"), duration, "How long to wait before that: 5s"),
    "restart_max_attempts": ((*_RESTART, "MaxAttempts"), int, "How often at most"),
    "restart_window": ((*_RESTART, "Window"), duration, "The time within which attempts count"),
    "replicas_max_per_node": (
        ("TaskTemplate", "Placement", "MaxReplicas"),
        int,
        "At most so many tasks on a node",
    ),
    "endpoint_mode": (("EndpointSpec", "Mode"), str, "vip (one address) or dnsrr (one for each task)"),
    "health_interval": ((*_HEALTH, "Interval"), duration, "Time between health checks"),
    "health_timeout": ((*_HEALTH, "Timeout"), duration, "How long one may take"),
    "health_retries": ((*_HEALTH, "Retries"), int, "Failures in a row that mean unhealthy"),
    "health_start_period": ((*_HEALTH, "StartPeriod"), duration, "Time in which failures don't count"),
}
for _prefix, _config, _noun in (
    ("update", "UpdateConfig", "an update"),
    ("rollback", "RollbackConfig", "a roll-back"),
):
    SCALAR_FLAGS |= {
        f"{_prefix}_parallelism": (
            (_config, "Parallelism"),
            int,
            f"In {_noun}: how many tasks at once, 0 for all",
        ),
        f"{_prefix}_delay": ((_config, "Delay"), duration, f"In {_noun}: time between them"),
        f"{_prefix}_monitor": (
            (_config, "Monitor"),
            duration,
            f"In {_noun}: how long each must run to count",
        ),
        f"{_prefix}_failure_action": (
            (_config, "FailureAction"),
            str,
            f"In {_noun}: what to do when tasks fail: pause, continue or rollback",
        ),
        f"{_prefix}_max_failure_ratio": (
            (_config, "MaxFailureRatio"),
            float,
            f"In {_noun}: the share of failures to bear",
        ),
        f"{_prefix}_order": ((_config, "Order"), str, f"In {_noun}: stop-first or start-first"),
    }
"""The flags with one value: where it goes in the spec, how it is read, and the flag's help."""


def _parsed(command: click.Command, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return what a command makes of the command line that has these flags."""
    words = []
    for name, value in flags.items():
        flag = f"--{name.replace('_', '-')}"
        if value is True:
            words.append(flag)
        elif value is not None and value is not False:
            words += [f"{flag}={each}" for each in (value if isinstance(value, list | tuple) else [value])]
    try:
        parsed = command.make_context(command.name, [*words, "--", "name"]).params
    except click.UsageError as error:
        raise InvalidArgument(error.format_message()) from error
    return parsed | {name: False for name, value in flags.items() if value is False}


def created(image: str, arguments: Sequence[str], flags: Mapping[str, Any]) -> Json:
    spec: Json = spec_json(service_spec.created(image, arguments, _parsed(service.create, flags), (), {}))
    return spec


def updated(spec: Json, arguments: Sequence[str] | None, flags: Mapping[str, Any]) -> Json:
    parsed = _parsed(service.update, flags) | {"args": None if arguments is None else list(arguments)}
    changed: Json = spec_json(service_changes.updated(typed(spec, ServiceSpec), parsed, {}))
    return changed


def with_replicas(spec: Json, replicas: int) -> Json:
    changed: Json = spec_json(service_spec.with_replicas(typed(spec, ServiceSpec), replicas))
    return changed
