"""A stack belongs to one project, so that another project of the same name can't replace it."""

from cluster.objects.base import Record


class ProjectIdentity(Record, frozen=True):
    """The identity says which project a stack, its variables and its data belong to."""

    marks: tuple[str, ...] = ()
    """The repositories and folders that have deployed the stack, each as `KIND:HASH`."""
    taken_from: tuple[str, ...] = ()
    """The marks before the last take-over. They give no access: a user with more rights finds by them the
    other environments that the first one could not take."""
    origin: str = ""
    """The repository or folder of the last deployment, for messages."""
    removed_services: dict[str, str] | None = None
    """The images by service, if the stack was removed and has left data. Empty if it has left nothing."""
