"""These specs say how and where a task runs: resources, restart policy and placement."""

from cluster.spec.base import DriverConfig, Spec
from cluster.spec.container import ContainerSpec, Mount


class NamedResource(Spec, frozen=True):
    """A named resource is a generic resource with an identity, such as one GPU."""

    kind: str = ""
    value: str = ""


class DiscreteResource(Spec, frozen=True):
    """A discrete resource is a generic resource that is counted."""

    kind: str = ""
    value: int = 0


class GenericResource(Spec, frozen=True):
    """A generic resource is either named or discrete."""

    named_resource_spec: NamedResource | None = None
    discrete_resource_spec: DiscreteResource | None = None


class Limits(Spec, frozen=True):
    """Limits cap a container's CPU, memory and processes."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


class Resources(Spec, frozen=True):
    """Resources are the amounts that a task reserves, or that a node offers."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: list[GenericResource] | None = None


class ResourceRequirements(Spec, frozen=True):
    """Resource requirements are a task's limits and reservations."""

    limits: Limits | None = None
    reservations: Resources | None = None
    swap_bytes: int | None = None
    memory_swappiness: int | None = None


class RestartPolicy(Spec, frozen=True):
    """A restart policy says when and how often a task is replaced; `delay` and `window` are in ns."""

    condition: str = ""
    delay: int | None = None
    max_attempts: int | None = None
    window: int | None = None


class SpreadOver(Spec, frozen=True):
    """This preference spreads tasks over the values of a label."""

    spread_descriptor: str = ""


class PlacementPreference(Spec, frozen=True):
    """A placement preference ranks the nodes that a task may run on."""

    spread: SpreadOver | None = None


class Platform(Spec, frozen=True):
    """A platform is a CPU architecture and an operating system; an empty part matches all."""

    architecture: str = ""
    os: str = ""


class Placement(Spec, frozen=True):
    """A placement says on which nodes tasks may run."""

    constraints: list[str] | None = None
    preferences: list[PlacementPreference] | None = None
    max_replicas: int = 0
    platforms: list[Platform] | None = None


class NetworkAttachmentConfig(Spec, frozen=True):
    """An attachment config names a network that tasks join, by id or name."""

    target: str = ""
    aliases: list[str] | None = None
    driver_opts: dict[str, str] | None = None


class TaskSpec(Spec, frozen=True):
    """A task spec says how a task runs. The Engine API calls it TaskTemplate."""

    container_spec: ContainerSpec | None = None
    resources: ResourceRequirements | None = None
    restart_policy: RestartPolicy | None = None
    placement: Placement | None = None
    force_update: int = 0
    runtime: str = ""
    networks: list[NetworkAttachmentConfig] | None = None
    log_driver: DriverConfig | None = None

    @property
    def image(self) -> str:
        """Return the image of its container; "" if it has none."""
        return self.container_spec.image if self.container_spec is not None else ""

    @property
    def mounts(self) -> list[Mount]:
        """Return the mounts of its container."""
        return (self.container_spec.mounts if self.container_spec else None) or []
