"""These specs describe a service: its mode, its rolling updates and its endpoint."""

import msgspec

from cluster.spec.base import Labels, Spec
from cluster.spec.task import NetworkAttachmentConfig, TaskSpec


class ReplicatedMode(Spec, frozen=True):
    """A replicated service runs a fixed number of tasks; None means 1."""

    replicas: int | None = None


class GlobalMode(Spec, frozen=True):
    """A global service runs one task on each eligible node."""


class ReplicatedJobMode(Spec, frozen=True):
    """A replicated job runs to completion a number of times."""

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJobMode(Spec, frozen=True):
    """A global job runs to completion once on each node."""


class ServiceMode(Spec, frozen=True):
    """A service has exactly one of these modes; none means replicated."""

    replicated: ReplicatedMode | None = None
    global_: GlobalMode | None = msgspec.field(default=None, name="Global")
    replicated_job: ReplicatedJobMode | None = None
    global_job: GlobalJobMode | None = None


class UpdateConfig(Spec, frozen=True):
    """An update config controls a rolling update. Parallelism 0 is all at once; durations are in ns."""

    parallelism: int = 0
    delay: int = 0
    failure_action: str = ""
    monitor: int | None = None
    max_failure_ratio: float = 0.0
    order: str = ""


class PortConfig(Spec, frozen=True):
    """A port config publishes a port. `published_port` 0 asks for one from 30000-32767 (ingress mode)."""

    name: str = ""
    protocol: str = "tcp"
    target_port: int = 0
    published_port: int = 0
    publish_mode: str = "ingress"


class EndpointSpec(Spec, frozen=True):
    """An endpoint spec has a service's published ports and its mode: `vip` (default) or `dnsrr`."""

    mode: str = ""
    ports: list[PortConfig] | None = None


class ServiceSpec(Spec, frozen=True):
    """A service spec is the desired state of a service."""

    name: str = ""
    labels: Labels | None = None
    task_template: TaskSpec = TaskSpec()
    mode: ServiceMode = ServiceMode()
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    networks: list[NetworkAttachmentConfig] | None = None
    endpoint_spec: EndpointSpec | None = None

    @property
    def ports(self) -> list[PortConfig]:
        """Return the ports that the service asks to publish."""
        return (self.endpoint_spec.ports if self.endpoint_spec else None) or []
