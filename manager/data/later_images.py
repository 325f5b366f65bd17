"""Keeps a database's old image off files that a later image has used, after the managers are recovered.

Example: the managers are backed up while a service runs `postgres:16`. The service is updated to
`postgres:17`, which may upgrade the files. Restoring the managers brings back the spec with `postgres:16`.
The service's task then gets a `later-image` *hold* and does not start, whatever kind of volume or folder has
the files. Any third image is allowed, as a user must have chosen it.

A *run* is a node's record that a database server ran on a volume or folder with some image. A run is
*forgotten* if the recovered managers did not know of it. The hold ends with the server's next run. The hold
comes back if a user switches to a copy of the data on which the later image ran last.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.storage.data import is_guarded
from cluster.objects import Node, ReplicatedVolume, Service, Task
from cluster.objects.data_claim import DatabaseRun, ForgottenRun
from cluster.spec.image_names import may_be_same_image
from cluster.volumes.holdings import holdings
from cluster.volumes.task_data import data_of
from manager.data.location import Location, is_bound, is_replicated, locations
from manager.data.newest import recoveries
from manager.data.writers import labels_of
from manager.store import Transaction, View


class LaterImage(NamedTuple):
    """A task has the `stale` image from a backup, but the `later` image ran last on its data.

    `location` says where that data is.
    """

    location: Location
    stale: str
    later: str

    def __str__(self) -> str:
        return (
            f"its image {self.stale} may refuse or damage the database in {self.location.data}. The "
            f"managers were restored from a backup, and the service ran {self.later} after that backup was "
            "taken"
        )


def later_images(view: View, task: Task) -> Iterator[LaterImage]:
    """Yield each of a task's databases that the task's image may be too old for, after a manager recovery.

    A database is yielded if a different image ran on its files after the managers' backup was taken, and the
    task still has the image from that backup. The task must not start on those files.
    """
    if not recoveries(view) or task.one_off is not None or not is_guarded(labels_of(view, task)):
        return
    located = {each.data.source: each for each in locations(view, task)} if is_bound(view, task) else {}
    replicated = (each for each in data_of(task) if not each.is_local or is_replicated(view, each.source))
    for data in (*(each.data for each in located.values()), *replicated):
        for node, forgotten in _last_if_forgotten(view, (task.service_name, data.source)):
            if data.written and _is_stale(task.spec.image, forgotten):
                location = located.get(data.source) or Location(data, node.id, node.display_name, node)
                yield LaterImage(location, task.spec.image, forgotten.run.image)
                break


def _is_stale(image: str, forgotten: ForgottenRun) -> bool:
    is_of_backup = any(may_be_same_image(image, each) for each in forgotten.stale_images)
    return is_of_backup and not may_be_same_image(image, forgotten.run.image)


def _last_if_forgotten(view: View, key: tuple[str, str]) -> list[tuple[Node, ForgottenRun]]:
    """Return (node, run) for each report of a database's last run, if the managers had forgotten that run.

    `key` is (service name, source). The list is empty if the managers knew of the last run, or if
    `allow_any_image` was called for it. For a replicated volume, the node that owns the volume comes first.
    """
    found = [(node, each) for node in view.all(Node) for each in node.forgotten_runs if each.run.key == key]
    if not found:
        return []
    last = _last_run_at(view, key)
    home = volume.node_id if (volume := view.get(ReplicatedVolume, key[1])) else ""
    found.sort(key=lambda pair: (pair[0].id != home, -pair[1].run.at, pair[0].id))
    return [
        (node, each)
        for node, each in found
        if not each.overruled and max(each.run.at, each.chosen_after) >= last
    ]


def _last_run_at(view: View, key: tuple[str, str]) -> int:
    runs = (run for node in view.all(Node) for run in holdings(node)[key[1]].runs if run.key == key)
    return max((run.at for run in runs), default=0)


def later_image_on(node: Node, source: str, service: Service) -> str:
    """Return the image that last ran on a node's copy of `source`, if the service's image predates it; or "".

    This happens if the service's spec comes from a backup of the managers, and the other image ran after that
    backup. The service's task would then be kept from starting on this copy (a `later-image` hold).
    """
    for each in node.forgotten_runs:
        is_last = each.run.service_name == service.spec.name and each.run in holdings(node)[source].runs
        if is_last and _is_stale(service.spec.task_template.image, each):
            return each.run.image
    return ""


def forgotten_runs(view: View, node: Node, reported: tuple[DatabaseRun, ...]) -> tuple[ForgottenRun, ...]:
    """Return the new value of `Node.forgotten_runs` for a node that connects and reports its database runs.

    A run records that a database server ran on some data with some image. A `reported` run is added if the
    recovered managers do not know of it, and its service's current, previous or last good spec has a
    different image. Runs that the node no longer reports are dropped.
    """
    forgotten = [each for each in node.forgotten_runs if each.run in reported]
    for run in reported if recoveries(view) else ():
        service = view.by_name(Service, run.service_name)
        if service is None or run in holdings(node).runs or _is_known(view, run):
            continue
        # An update that was under way at the backup may yet be rolled back.
        specs = filter(None, (*service.served_specs, service.previous_spec))
        images = {spec.task_template.image for spec in specs}
        if stale := sorted(each for each in images if not may_be_same_image(each, run.image)):
            forgotten.append(ForgottenRun(run=run, stale_images=tuple(stale)))
    return tuple(forgotten)


def _is_known(view: View, run: DatabaseRun) -> bool:
    """Return whether the managers know of a database run: they have its task, or it was reported before.

    The earlier report may come from a node with another copy, or from the same machine under a former node
    id. That report does not count if the run is in that node's `forgotten_runs` and has not been overruled.
    """
    return view.get(Task, run.task_id) is not None or any(
        run in holdings(node).runs and all(each.run != run or each.overruled for each in node.forgotten_runs)
        for node in view.all(Node)
    )


def allow_any_image(tx: Transaction, source: str, service_name: str = "") -> None:
    """Let any image start on a source, even if a later image has used its files.

    This ends the `later-image` holds of the named service, or of all services if none is named.
    """

    def overrule(_: Node, each: ForgottenRun) -> ForgottenRun:
        return replace(each, overruled=True) if service_name in ("", each.run.service_name) else each

    _change_runs(tx, source, overrule)


def require_image_of_copy(tx: Transaction, source: str, node_id: str | None) -> None:
    """Record that a user has switched to a node's copy of `source`, so the image check must go by that copy.

    The image check is the `later-image` hold, which keeps an image from the managers' backup off files that a
    later image has used. The check now uses the last image that ran on the chosen copy, even after
    `allow_any_image`. Images that have run on other copies so far no longer count. Pass `node_id=None` for an
    imported archive, whose node of origin is unknown.
    """

    def choose(node: Node, each: ForgottenRun) -> ForgottenRun:
        if node_id in (None, node.id) and each.run in holdings(node).runs:
            return replace(each, overruled=False, chosen_after=_last_run_at(tx, each.run.key))
        return replace(each, chosen_after=0)

    _change_runs(tx, source, choose)


def _change_runs(tx: Transaction, source: str, change: Callable[[Node, ForgottenRun], ForgottenRun]) -> None:
    for node in list(tx.all(Node)) if recoveries(tx) else ():
        runs = tuple(
            change(node, each) if each.run.source == source else each for each in node.forgotten_runs
        )
        if runs != node.forgotten_runs:
            tx.update(replace(node, forgotten_runs=runs))


def tell_copies(tx: Transaction, runs: Iterable[DatabaseRun]) -> None:
    """Record in each `ReplicatedVolume` which database image last ran on it, going by the given `runs`.

    A later run that is already stored is kept. The nodes with copies of the volume learn of the run from this
    record. They can then report the run after a recovery, even if the database's node was lost with the
    managers.
    """
    for run in runs:
        volume = tx.get(ReplicatedVolume, run.source)
        if volume is not None and (volume.database_run is None or volume.database_run.at < run.at):
            tx.update(replace(volume, database_run=run))
