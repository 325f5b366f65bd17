"""A stack remembers what `shoal compose pull` has found, for its next deployment."""

from cluster.objects.base import Record


class PulledImage(Record, frozen=True):
    """A tag had this `digest` when it was pulled, while the stack ran the digests in `replaces`."""

    digest: str
    replaces: tuple[str, ...] = ()
