"""A database keeps its users in its files, so restored data expects the backup's password at first. Pure."""

from cluster.databases.table import Engine
from manager.deployments.passwords.servers import server_at
from shoal.backup.restoring.sides import Use


def server_of(use: Use) -> Engine | None:
    """Return the engine that keeps its `logins` in this data, if there is one."""
    return server_at(use.service, use.place.path) if use.data.written else None
