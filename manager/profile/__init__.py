"""A service's profile says what Shoal takes the service for (docs/reference/deployments.md#roles). Pure.

A profile has three parts, each with its reason: the *role* (server, worker, one-off job, or member of a
group), the kind of *data*, and the database *engine*.

1. Only this package infers these. Readiness, update order, drains, rollbacks, backups and problems read them.
2. Nothing is stored. A profile follows from the stack's specs and from what their tasks have reported.
3. A label of the user's overrides all evidence.
4. Without evidence, a service is a worker: Shoal starts and stops it as Compose would, and awaits no port.
"""

from cluster.extensions.role import Role
from manager.profile.service import DataKind, Profile, profile

__all__ = ["DataKind", "Profile", "Role", "profile"]
