"""A `Stack` holds the facts about a stack that must not depend on the client that writes next."""

from enum import StrEnum
from typing import ClassVar

from cluster.objects.base import Record, StoreObject
from cluster.objects.stacks.expiry import ScheduledExpiry
from cluster.objects.stacks.images import PulledImage, RemovedImage
from cluster.objects.stacks.inputs import ServiceInputs
from cluster.objects.stacks.project import ProjectIdentity
from cluster.spec import ServiceSpec


class Defaults(StrEnum):
    """A stack's services get these defaults wherever their specs leave a setting open."""

    UNDECIDED = ""
    """Nothing has been deployed yet."""
    SAFE = "safe"
    PLAIN = "plain"


class Maintenance(Record, frozen=True):
    """A stack's routes answer 503 with this message. `user` began that at the time `since` (ns)."""

    message: str = ""
    user: str = ""
    since: int = 0


class Stack(StoreObject, frozen=True):
    """The id is the stack's name. Read and write it through `manager.stacks.records`."""

    kind: ClassVar[str] = "stack"
    defaults: Defaults = Defaults.UNDECIDED
    project: ProjectIdentity = ProjectIdentity()
    environment: str = ""
    """The stack was deployed as this environment of its project (`-e`)."""
    expiry: ScheduledExpiry | None = None
    pulled_images: dict[str, PulledImage] = {}
    """The results of `shoal compose pull`, by image name."""
    removed_images: dict[str, RemovedImage] = {}
    """The images and logins of removed services, by full name, the oldest first. They are confidential."""
    removed_specs: dict[str, ServiceSpec] = {}
    """The last specs of removed services that have left data or inputs, by full name, the oldest first."""
    stopped_at: dict[str, int] = {}
    """The services of `removed_specs` may have written to their data until these times (ns)."""
    variables: dict[str, str] = {}
    """The values of `shoal env`. They are as confidential as secrets, and outlive the services."""
    secret_variables: tuple[str, ...] = ()
    """These of the `variables` have fed secrets. A name stays here until its value is removed."""
    keeps_inputs: bool = False
    """The stack is down, and has left its inputs for the next deployment."""
    inputs: dict[str, ServiceInputs] = {}
    """Where the services' inputs came from, by full name; see `cluster.inputs.history`."""
    maintenance: Maintenance | None = None
