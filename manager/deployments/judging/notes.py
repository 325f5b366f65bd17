"""A release keeps the digests of the notes that its client has told, so that no client repeats them."""

from msgspec.structs import replace

from cluster.api.deployments import WantedStack
from cluster.objects.deployment import DeploymentStatus
from manager.deployments.releases import history, newest, services_of
from manager.store import Transaction, View


def told_notes(view: View, stack: str) -> list[str]:
    """Return the digests of the last good release that had a plan with notes; none for a removed stack."""
    for each in history(view, stack) if services_of(view, stack) else ():
        if each.status is DeploymentStatus.DEPLOYED and each.told_notes is not None:
            return list(each.told_notes)
    return []


def confirm_notes(tx: Transaction, stack: str, wanted: WantedStack) -> None:
    """Store the digests of a deployment that changes nothing, and so makes no release."""
    release = newest(tx, stack)
    if release is not None and wanted.told_notes not in (None, release.told_notes):
        tx.update(replace(release, told_notes=wanted.told_notes))
