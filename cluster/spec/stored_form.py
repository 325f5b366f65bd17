"""Normalises specs for storage, and fills in their defaults for display."""

import functools
from itertools import compress
from operator import is_not
from typing import Any

import msgspec

from cluster import defaults
from cluster.spec import (
    CAConfig,
    ClusterSpec,
    DispatcherConfig,
    DNSConfig,
    EncryptionConfig,
    EndpointSpec,
    OrchestrationConfig,
    Placement,
    PortConfig,
    ReplicatedMode,
    ResourceRequirements,
    ServiceMode,
    ServiceSpec,
    TaskDefaults,
    TaskSpec,
    UpdateConfig,
)
from cluster.spec.effective import (
    node_cert_expiry,
    raft_config,
    restart_policy,
    stop_grace_period,
    task_history_limit,
    update_config,
)


def stored_service(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec as it is stored: the few values that readers rely on are made explicit.

    The docker CLI sends `Replicated: {}` and later dies on a service without Replicas, so 1 is written.
    """
    mode = spec.mode
    if not any((mode.global_, mode.replicated_job, mode.global_job)) and (
        mode.replicated is None or mode.replicated.replicas is None
    ):
        mode = ServiceMode(replicated=ReplicatedMode(replicas=1))
    elif (job := mode.replicated_job) is not None:
        concurrent = job.max_concurrent or 1
        total = concurrent if job.total_completions is None else job.total_completions
        mode = ServiceMode(
            replicated_job=msgspec.structs.replace(job, max_concurrent=concurrent, total_completions=total)
        )
    template = spec.task_template
    if template.networks is None and spec.networks is not None:
        template = msgspec.structs.replace(template, networks=spec.networks)  # the old place, API < 1.25
    return msgspec.structs.replace(
        spec,
        labels=spec.labels or {},
        mode=mode,
        task_template=_stored_template(template),
        networks=None,
        update_config=_stored_update(spec.update_config),
        rollback_config=_stored_update(spec.rollback_config),
        endpoint_spec=stored_endpoint(spec.endpoint_spec),
    )


def _stored_update(config: UpdateConfig | None) -> UpdateConfig | None:
    """The settings without the defaults that are always shown: given or not, they are no change."""
    if config is None:
        return None
    return msgspec.structs.replace(
        config,
        failure_action=config.failure_action.replace(defaults.UPDATE_FAILURE_ACTION, ""),
        order=config.order.replace(defaults.UPDATE_ORDER, ""),
    )


def stored_endpoint(endpoint: EndpointSpec | None) -> EndpointSpec | None:
    """Return the endpoint with its words made explicit, in lower case: `UDP` and `HOST` are taken, too."""
    if endpoint is None:
        return None
    ports = [_stored_port(port) for port in endpoint.ports or ()] or None
    return EndpointSpec(mode=endpoint.mode.lower() or "vip", ports=ports)


def _stored_template(template: TaskSpec) -> TaskSpec:
    """The template in one form only: clients read a service and write it back with empty lists and objects
    where there was nothing, and that must not look like a change, which would replace every task.
    """
    plain: TaskSpec = _without_empty(template)
    container = plain.container_spec
    if container is not None and container.isolation == "default":
        container = msgspec.structs.replace(container, isolation="")
    policy = plain.restart_policy
    if policy is not None:  # shown with condition and attempts even if they were left out
        policy = msgspec.structs.replace(
            policy,
            condition=policy.condition or defaults.RESTART_CONDITION,
            max_attempts=policy.max_attempts or None,
        )
    return msgspec.structs.replace(
        plain, container_spec=container, restart_policy=policy, runtime=plain.runtime or "container"
    )


@functools.cache
def _fields(kind: type[msgspec.Struct]) -> tuple[tuple[msgspec.structs.FieldInfo, ...], tuple[object, ...]]:
    """Return the fields and their defaults. msgspec works them out anew each time, which is slow."""
    fields = msgspec.structs.fields(kind)
    return fields, tuple(
        None if isinstance(each.default, msgspec.Struct) else each.default for each in fields
    )


def _without_empty(value: Any) -> Any:
    """The struct with None for optional lists, mappings and objects that say nothing."""
    changes = {}
    kind: type[msgspec.Struct] = type(value)
    fields, unset = _fields(kind)
    for field in compress(fields, map(is_not, msgspec.structs.astuple(value), unset)):
        held = getattr(value, field.name)
        if isinstance(held, msgspec.Struct):
            held = _without_empty(held)
            if field.default is None and held == type(held)():
                held = None
        elif isinstance(held, list) and field.default is None:
            held = [
                _without_empty(item) if isinstance(item, msgspec.Struct) else item for item in held
            ] or None
        elif isinstance(held, dict) and field.default is None:
            held = held or None
        else:
            continue
        changes[field.name] = held
    return msgspec.structs.replace(value, **changes) if changes else value


def _stored_port(port: PortConfig) -> PortConfig:
    return msgspec.structs.replace(
        port,
        protocol=port.protocol.lower() or "tcp",
        publish_mode=port.publish_mode.lower() or "ingress",
    )


def task_with_defaults(template: TaskSpec) -> TaskSpec:
    """Return a task template with every effective default filled in."""
    container = template.container_spec
    if container is not None:
        container = msgspec.structs.replace(
            container,
            stop_grace_period=stop_grace_period(container),
            dns_config=container.dns_config or DNSConfig(),
        )
    policy = restart_policy(template.restart_policy)
    return msgspec.structs.replace(
        template,
        container_spec=container,
        resources=template.resources or ResourceRequirements(),
        restart_policy=msgspec.structs.replace(policy, window=policy.window or None),
        placement=template.placement or Placement(),
    )


def with_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with every default in force shown, for `insertDefaults`."""
    spec = stored_service(spec)
    template = task_with_defaults(spec.task_template)
    job = spec.mode.replicated_job is not None or spec.mode.global_job is not None
    return msgspec.structs.replace(
        spec,
        task_template=template,
        update_config=spec.update_config if job else update_config(spec.update_config),
        rollback_config=spec.rollback_config if job else update_config(spec.rollback_config),
        endpoint_spec=spec.endpoint_spec or EndpointSpec(mode="vip"),
    )


def stored_cluster(spec: ClusterSpec) -> ClusterSpec:
    """Return the cluster's settings with every default made explicit, as GET /swarm shows them."""
    return msgspec.structs.replace(
        spec,
        name=spec.name or "default",
        labels=spec.labels or {},
        orchestration=OrchestrationConfig(task_history_retention_limit=task_history_limit(spec)),
        raft=raft_config(spec.raft),
        dispatcher=DispatcherConfig(
            heartbeat_period=(spec.dispatcher.heartbeat_period if spec.dispatcher else 0)
            or defaults.HEARTBEAT_PERIOD
        ),
        ca_config=msgspec.structs.replace(
            spec.ca_config or CAConfig(), node_cert_expiry=node_cert_expiry(spec)
        ),
        encryption_config=spec.encryption_config or EncryptionConfig(),
        task_defaults=spec.task_defaults or TaskDefaults(),
    )
