"""A service object holds a service's spec, endpoint, and update and job status."""

from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec
from cluster.states import UNDER_WAY, UpdateState
from cluster.values.logins import login_for


class VirtualIP(Record, frozen=True):
    """A virtual IP is a service's address in one network, as "a.b.c.d/prefix"; empty in dnsrr mode."""

    network_id: str
    address: str = ""


class Endpoint(Record, frozen=True):
    """An endpoint has the published ports and virtual IPs that were allocated to a service."""

    spec: EndpointSpec = EndpointSpec()
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()


class UpdateStatus(Record, frozen=True):
    """An update status tracks a rolling update. Tasks created after `started_version` may belong to it."""

    state: UpdateState
    started_version: int = 0
    started_at: int = 0
    completed_at: int = 0
    message: str = ""
    failing: str = ""  # what is wrong with the new version, though its tasks run
    aborts: bool = False  # this rollback takes canaries back, and no failure pauses it
    judged: bool = False  # the new version has had enough HTTP requests to judge its errors
    cause: str = ""  # a completed automatic rollback began with this message
    automatic: bool = False  # this rollback began by itself
    at_once: bool = False  # for a new network or a restore, all tasks stop together, whatever the spec says
    with_release: bool = False  # a deployment has ordered this rollback, and not the service's own update


class JobProblem(Record, frozen=True):
    """A job problem is a run that failed or was missed. The run began, or was due, at `at` (ns)."""

    at: int = 0
    cause: str = ""
    task_id: str = ""  # the task that failed
    overlap: bool = False  # a run lasted until the next was due


class JobStatus(Record, frozen=True):
    """A job status has the job's iteration, which rises with ForceUpdate."""

    job_iteration: int = 0
    last_execution: int = 0
    # The job had these problems when it was last written; manager.orchestrator.jobs.job_outcome has today's.
    failure: JobProblem | None = None
    missed: JobProblem | None = None
    undone_by: str = ""  # data from this backup has replaced the data on which this run worked
    after_restore: bool = False  # a restore has begun this run, as it had undone the one before


class GoodVersion(Record, frozen=True):
    """The last good version is the one that an abort returns to, and that tasks outside the share get."""

    spec: ServiceSpec
    spec_version: int = 0
    registry_auth: str = ""


class Rollout(Record, frozen=True):
    """A rollout tracks a canary deployment. It is open while it has a `good` version."""

    trial: ServiceSpec
    """The service's spec when the record was written: the version on trial, or the one that was left."""
    good: GoodVersion | None = None
    canary: str = ""
    """The share that the spec gives the version on trial."""
    promoted: str = ""
    """The share that a promotion gave the version on trial, as "50%" or "3"."""
    slots: int = 0
    """The service had so many slots when its share was set. A share that covers them needs no promotion."""
    promoted_at: int = 0
    """A user last promoted the version on trial at this time (ns). The deadline counts from then."""

    @property
    def share(self) -> str:
        """Return the share of slots that may have the version on trial."""
        return self.promoted or self.canary


class Served(Record, frozen=True):
    """A task's own program was seen to open these TCP `ports` to other hosts, as it started."""

    ports: tuple[int, ...] = ()
    declared: tuple[int, ...] = ()
    """A port stands here once each if it is published or routed, if the file exposes it, and if the image
    does. So a successor can tell that one of these has dropped it."""
    in_volume: bool = False  # it listened on a Unix socket in a volume or bound folder
    awaited_in_vain: int = 0  # a first task with data counts as ready without this port, or any other
    has_health_check: bool = False  # only the node knows the check of an image


class StandIn(Record, frozen=True):
    """A host name was served with `secret`, or by plain HTTP, before its route asked for secret `awaited`."""

    host: str
    awaited: str
    unusable_id: str = ""  # a version of `awaited` that had expired, or was for another name
    secret: str = ""
    access: tuple[str, ...] = ()  # the values of the labels that said who may use `secret`


class Service(StoreObject, frozen=True):
    """A service declares what runs. `spec_version` is the Raft index at which the spec last changed."""

    kind: ClassVar[str] = "service"
    spec: ServiceSpec = ServiceSpec()
    previous_spec: ServiceSpec | None = None
    spec_version: int = 0
    previous_spec_version: int = 0
    endpoint: Endpoint | None = None  # None until allocated
    update_status: UpdateStatus | None = None
    job_status: JobStatus | None = None
    allows_empty_volumes: bool = False  # its last write said so: cluster.empty_volumes.ALLOW
    registry_auth: str = ""  # a login with its fallbacks (cluster.values.logins); never shown
    may_start: int | None = None
    """The service's dependencies were met for this execution of the job (0 for other services)."""
    trace: str = ""  # the `traceparent` of the request that last wrote the service, if it was traced
    rollout: Rollout | None = None  # only with the canary option
    sent_objects: tuple[str, ...] | None = None
    """The objects that the task template was sent with (`cluster.spec.sent_objects`); None if not known."""
    previous_sent_objects: tuple[str, ...] | None = None
    former_logins: tuple[str, ...] = ()
    """The logins that it had for other registries, newest first, for a rollback to their images."""
    stopped: bool = False  # it runs no task, whatever its spec asks: manager.orchestrator.stopping
    started_version: int = 0  # it was last started in the state of this version
    served: Served | None = None  # what its tasks served, kept when it was scaled to zero
    stand_ins: tuple[StandIn, ...] = ()  # see manager.allocator.stand_ins
    new_folders: dict[str, tuple[str, ...]] = {}
    """Its first tasks go to the nodes of these ids, and create these folders (`manager.data.new_folders`)."""

    @property
    def login(self) -> str:
        """Return its login for the registry of its image, or ""."""
        logins = filter(None, (self.registry_auth, *self.former_logins))
        return next((each for each in logins if login_for(each, self.spec.task_template.image)), "")

    @property
    def updating(self) -> bool:
        """Return whether an update or a rollback is under way; a paused one is not."""
        return self.update_status is not None and self.update_status.state in UNDER_WAY

    @property
    def updates_at_once(self) -> bool:
        """Return whether its tasks are on their way to a network that was made anew, or to restored data."""
        return self.updating and self.update_status is not None and self.update_status.at_once

    @property
    def last_good(self) -> GoodVersion | None:
        """Return the last good version while another one is on trial."""
        return self.rollout.good if self.rollout is not None else None

    @property
    def served_specs(self) -> tuple[ServiceSpec, ...]:
        """Return the specs whose names, certificates and ports are in use: its own, then the last good
        one."""
        return (self.spec, self.last_good.spec) if self.last_good else (self.spec,)
