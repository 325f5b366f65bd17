"""A service, and how it is reached."""

from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec
from cluster.states import UpdateState


class VirtualIP(Record, frozen=True):
    """A service's address in one network, as "a.b.c.d/prefix"; empty in dnsrr mode."""

    network_id: str
    address: str = ""


class Endpoint(Record, frozen=True):
    """How a service is reached, as allocated."""

    spec: EndpointSpec = EndpointSpec()
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()


class UpdateStatus(Record, frozen=True):
    """Where an update stands. What was created after `started_version` may be the update's doing."""

    state: UpdateState
    started_version: int = 0
    started_at: int = 0
    completed_at: int = 0
    message: str = ""
    failing: str = ""  # what is wrong with the new version, though its tasks run


class JobStatus(Record, frozen=True):
    """A job's iteration; rises with ForceUpdate."""

    job_iteration: int = 0
    last_execution: int = 0


class Service(StoreObject, frozen=True):
    """A service. `spec_version` is the Raft index at which the spec last changed."""

    kind: ClassVar[str] = "service"
    spec: ServiceSpec = ServiceSpec()
    previous_spec: ServiceSpec | None = None
    spec_version: int = 0
    previous_spec_version: int = 0
    endpoint: Endpoint | None = None  # None until allocated
    update_status: UpdateStatus | None = None
    job_status: JobStatus | None = None
    allows_empty_volumes: bool = False  # its last write said so: cluster.empty_volumes.ALLOW
    registry_auth: str = ""  # X-Registry-Auth given with the spec, base64url JSON; never shown
    may_start: int | None = None
    """The job's execution (0 for other services) for which all that it depends on was far enough."""
    trace: str = ""  # the `traceparent` of the request that last wrote the service, if it was traced
