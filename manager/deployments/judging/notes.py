"""Remembers which notes a client has already shown to the user, so that no client repeats them.

A *note* is a remark about the Compose files, printed by the client during a deployment. A release stores a
hash of each note.
"""

from msgspec.structs import replace

from cluster.api.deployments import WantedStack
from cluster.objects.deployment import DeploymentStatus
from manager.deployments.releases import history, newest, services_of
from manager.store import Transaction, View


def told_notes(view: View, stack: str) -> list[str]:
    """Return the hashes of the notes about the stack's Compose files that the user has already seen.

    The hashes come from the newest successful release that has recorded them. The list is empty if the stack
    has no services.
    """
    for each in history(view, stack) if services_of(view, stack) else ():
        if each.status is DeploymentStatus.DEPLOYED and each.told_notes is not None:
            return list(each.told_notes)
    return []


def confirm_notes(tx: Transaction, stack: str, wanted: WantedStack) -> None:
    """Update the stack's newest release with the hashes of the notes that the user has just seen.

    This is for a deployment that changes nothing, and so has no release of its own to store them in.
    """
    release = newest(tx, stack)
    if release is not None and wanted.told_notes not in (None, release.told_notes):
        tx.update(replace(release, told_notes=wanted.told_notes))
