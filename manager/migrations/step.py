"""A step of a migration is many small writes, of which each leaves a state that can be stored."""

from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

from cluster.objects import StoreObject
from manager.store import Transaction, View

T = TypeVar("T", bound=StoreObject)


class Step(NamedTuple):
    """`subjects` names what may have the old form. `rewrite` writes nothing for one that has the new form."""

    subjects: Callable[[View], Iterable[str]]
    rewrite: Callable[[Transaction, str], None]


def each(kind: type[T], convert: Callable[[View, T], T]) -> Step:
    """Return the step that replaces each object of a kind by what `convert` makes of it."""

    def rewrite(tx: Transaction, id: str) -> None:
        if (old := tx.get(kind, id)) is not None and (new := convert(tx, old)) != old:
            tx.update(new)

    return Step(lambda view: view.by_id(kind), rewrite)
