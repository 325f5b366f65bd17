"""The chain brings a state to today's form: the leader's through Raft, and a backup's in memory."""

from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from cluster.objects import AuditRecord, Cluster, ReplicatedVolume, Volume
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT, Format
from manager.migrations import (
    credentials,
    privileges,
    removal_order,
    restore_points,
    rollouts,
    sentences,
    stacks,
)
from manager.migrations.step import Step, each
from manager.store import Store, Transaction, View

STEPS: dict[Format, tuple[Step, ...]] = {
    Format.FIRST: privileges.STEPS,
    Format.SECOND: rollouts.STEPS,
    Format.THIRD: (),
    Format.FOURTH: restore_points.STEPS,
    Format.FIFTH: (),
    Format.SIXTH: (
        *stacks.STEPS,
        *sentences.STEPS,
        *credentials.STEPS,
        *removal_order.STEPS,
    ),
}
"""These steps lead from a format to the next. A step stands at the last format that can hold its old form."""
_AT_A_TIME = 1000
"""The leader looks at so many subjects before it lets other work run."""


def migrated(view: View) -> View:
    """Return a state as a leader would store it after its migration."""
    cluster = view.cluster()
    for step in steps_for(view):
        tx = Transaction(view)
        for subject in step.subjects(view):
            step.rewrite(tx, subject)
        view, _ = tx.commit(view.index, cluster.updated_at if cluster else 0)
    return view


async def migrate(store: Store) -> None:
    """Commit the migration of the leader's state. Raises the store's errors; a further call goes on."""
    for step in steps_for(store.view()):
        writes = [partial(_rewrite, step, subject) for subject in step.subjects(store.view())]
        for start in range(0, len(writes), _AT_A_TIME):
            await store.batch(writes[start : start + _AT_A_TIME])


def steps_for(view: View) -> Iterator[Step]:
    """Yield the steps that a state needs. Only a state of the previous format waits for `finalize`."""
    if (cluster := view.cluster()) is None:
        return
    found = cluster.format or _unnumbered_format(view)
    if not cluster.format:  # the steps may write what would make it look like the second
        yield _numbering(found)
    for format, steps in STEPS.items():
        if format >= found:
            yield from steps
    if found < PREVIOUS_FORMAT:
        yield _numbering(NEWEST_FORMAT)


def _rewrite(step: Step, subject: str, tx: Transaction) -> None:
    step.rewrite(tx, subject)


def _numbering(format: int) -> Step:
    return each(Cluster, lambda _, cluster: replace(cluster, format=int(format)))


def _unnumbered_format(view: View) -> Format:
    """The first two formats store no number. Only the second has these kinds of objects."""
    is_second = any(view.count(kind) for kind in (AuditRecord, Volume, ReplicatedVolume))
    return Format.SECOND if is_second else Format.FIRST
