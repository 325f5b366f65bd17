"""A stack remembers what `shoal compose pull` has found, and what its removed services ran."""

from cluster.objects.base import Record


class PulledImage(Record, frozen=True):
    """A tag had this `digest` when it was pulled, while the stack ran the digests in `replaces`."""

    digest: str
    replaces: tuple[str, ...] = ()


class RemovedImage(Record, frozen=True):
    """A removed service ran this image, and pulled it with this chain of logins, which is never shown."""

    image: str
    digest: str = ""
    """A server last ran this digest of its tag. A job has none, as it follows the servers."""
    index: int = 0
    """The service was removed after this Raft index."""
    has_data: bool = False
    registry_auth: str = ""
    is_shared: bool = False
    """The stack's team could change the service, and so use its logins for any image."""
