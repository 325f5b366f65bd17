"""A step is a service that others wait for with `service_completed_successfully`, such as a migration.

It is deployed as a job, so that the managers run it once for each change, and before the application. Pure.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import msgspec

from cluster.api.deployments import Refusal
from cluster.errors import ErrorCode
from cluster.extensions.cron import LABEL as SCHEDULE
from cluster.extensions.depends_on import COMPLETED, depends_on
from cluster.extensions.registry import extension_of
from cluster.spec import GlobalJobMode, ReplicatedJobMode, RestartPolicy, ServiceMode, ServiceSpec
from shoal.compose.sections.services import Service

RETRIES = 3
"""A step whose restart policy has no limit is retried so often: a deployment must be able to fail."""


def with_label_dependencies(services: Mapping[str, Service]) -> dict[str, Service]:
    """Return the services, each depending also on the steps that its own label `shoal.depends-on` names."""
    dependent = {}
    for name, service in services.items():
        named = depends_on(service.spec.labels)
        steps = {each.name: each for each in named if each.condition == COMPLETED and each.name in services}
        dependent[name] = replace(service, depends_on={**service.depends_on, **steps})
    return dependent


def awaited_names(services: Sequence[Service]) -> set[str]:
    """Return the names of the services whose completion others wait for."""
    return {each.name for s in services for each in s.depends_on.values() if each.condition == COMPLETED}


def with_steps(services: Sequence[Service]) -> list[Service]:
    """Return the services, with the steps among them as jobs."""
    awaited = awaited_names(services)
    return [
        replace(service, spec=_as_job(service.spec), written=service.spec)
        if service.name in awaited and _runs_at_once(service.spec)
        else service
        for service in services
    ]


def _runs_at_once(spec: ServiceSpec) -> bool:
    replicated = spec.mode.replicated
    return SCHEDULE not in (spec.labels or {}) and (replicated is None or replicated.replicas != 0)


def _as_job(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec as a job's, without the settings of long-running services, which anchors pass on."""
    mode = spec.mode
    if mode.global_ is not None:
        mode = ServiceMode(global_job=GlobalJobMode())
    elif mode.replicated is not None:
        count = mode.replicated.replicas
        mode = ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=count, total_completions=count))
    policy = spec.task_template.restart_policy or RestartPolicy(condition="none")
    if policy.condition != "none":
        limit = policy.max_attempts or RETRIES
        policy = RestartPolicy(condition="on-failure", delay=policy.delay, max_attempts=limit)
    template = msgspec.structs.replace(spec.task_template, restart_policy=policy)
    job = msgspec.structs.replace(
        spec, mode=mode, task_template=template, update_config=None, rollback_config=None
    )
    labels = {
        key: value
        for key, value in (spec.labels or {}).items()
        if (extension := extension_of(key)) is None or extension.modes.include(job)
    }
    return msgspec.structs.replace(job, labels=labels)


def explained(services: Sequence[Service], refusal: Refusal) -> str:
    """Return the message of a service's refusal; for a step's mode, with why it is a job.

    Advice names the file's key in place of a command's flag.
    """
    name, code = refusal.name, refusal.code
    if code == ErrorCode.NO_ROOM_TO_START_FIRST:
        return f"{refusal.cause}. Update with stop-first (deploy.update_config.order: stop-first)"
    if code == ErrorCode.WRONG_MODE and any(each.is_step and each.spec.name == name for each in services):
        return f"{refusal.message}, and this one is a job because another waits for it with {COMPLETED}"
    return refusal.message
