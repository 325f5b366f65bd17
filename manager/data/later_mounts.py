"""After a manager recovery, keeps a service from starting on a volume or folder that it had stopped using.

Example: the managers are backed up while a service mounts volume `old` at `/data`. The service then switches
to volume `new`. Restoring the managers brings back the spec with `old`, whose data is out of date. The task
then gets a `later-mount` hold and does not start.

A *use* records that a service mounted some source at a container path at some time. Nodes report the uses in
the marks of their copies, and claims record the last use that the managers know of. If a node reports a later
use of a path, a task may mount only the source of that later use at the path.
"""

import posixpath
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects import Node, Service, Task
from cluster.objects.data_claim import DataUse
from cluster.volumes.holdings import holdings
from cluster.volumes.local_data import SET_ASIDE
from cluster.volumes.marks import recency
from cluster.volumes.task_data import Data, DataKind, data_of_spec
from manager.data.marks import Copy
from manager.data.newest import recoveries
from manager.store import Transaction, View


class LaterMount(NamedTuple):
    """A mount whose source changed after the managers' backup.

    `older` is the data that the restored spec names. `copy` is the data that the service later mounted
    instead, and `use` says when and at which container path.
    """

    older: Data
    copy: Copy
    use: DataUse

    @property
    def newer(self) -> Data:
        """Return the volume or folder that the service mounted in place of the older data."""
        source = self.copy.source
        return Data(DataKind.FOLDER if source.startswith("/") else DataKind.VOLUME, source)

    def __str__(self) -> str:
        return (
            f"its {self.older} has older data. The managers were restored from a backup, and after that "
            f"backup was taken the service used {self.newer} on node {self.copy.node.display_name} at "
            f"{self.use.path}"
        )


def later_mounts(view: View, service_name: str, data: Iterable[Data]) -> Iterator[LaterMount]:
    """Yield each mount in `data` for which the service used another source after the managers' backup."""
    for older in data if recoveries(view) else ():
        if older.mount is None or not older.written:
            continue
        last = _last_use(view, service_name, posixpath.normpath(older.mount.target))
        if last is None:
            continue
        copy, use = last
        if not view.claims_of(service_name) or use.at <= _known_until(view, use):
            continue
        if copy.source != older.source and not use.is_of(older.mount):
            yield LaterMount(older, copy, use)


def later_mounts_of(view: View, service: Service | None) -> list[LaterMount]:
    """Return the mounts in a service's spec for which it used another source after the managers' backup."""
    if service is None or not recoveries(view):
        return []
    spec = service.spec
    return list(later_mounts(view, spec.name, data_of_spec(service.id, spec)))


def _last_use(view: View, service_name: str, path: str) -> tuple[Copy, DataUse] | None:
    """Return (copy, use) for the last reported time that a service mounted data at a container path.

    If several copies list that use, the newest copy is returned. Return None if no node reports a use.
    """
    uses = (
        (Copy(node, source, mark), use)
        for node in view.all(Node)
        for source, mark in holdings(node).marks.items()
        for use in mark.uses
        if use.service_name == service_name and use.path == path and not SET_ASIDE.fullmatch(source)
    )
    return max(uses, key=lambda each: (each[1].at, recency(each[0].mark)), default=None)


def _known_until(view: View, use: DataUse) -> int:
    """Return when (ns) `use`'s service last mounted data at `use.path`, as far as its claims record; or 0."""
    return max((claim.known_uses.get(use.path, 0) for claim in view.claims_of(use.service_name)), default=0)


def new_use(view: View, task: Task, data: Data) -> DataUse | None:
    """Return a record that a task is about to write `data` at its mount path.

    Return None if the data is read-only, or is an image-declared volume that no mount in the spec names.
    """
    if data.mount is None or not data.written:
        return None
    path = posixpath.normpath(data.mount.target)
    # A restored manager's clock may be behind that of the lost ones.
    last = _last_use(view, task.service_name, path) if recoveries(view) else None
    at = max(task.created_at, task.status.timestamp, last[1].at + 1 if last else 0)
    return DataUse(service_name=task.service_name, path=path, source=data.mount.source, at=at)


def note_known(tx: Transaction, use: DataUse, slot: int | None = None) -> None:
    """Record in a service's claims that the managers know of `use`, a mount of some data at some time.

    Only a use that the managers do not know of can keep a task from starting (a `later-mount` hold). With
    `slot`, only that slot's claims are updated.
    """
    claims = tx.claims_of(use.service_name) if slot is None else tx.claims_of(use.service_name, slot)
    for claim in claims:
        if claim.known_uses.get(use.path, 0) < use.at:
            tx.update(replace(claim, known_uses=claim.known_uses | {use.path: use.at}))
