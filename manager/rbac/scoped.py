"""A scoped transaction hides other stacks, so that no lookup or refusal reveals them to a team."""

from collections.abc import Iterable, Iterator
from typing import TypeVar

from cluster.objects import Config, Network, Secret, Service, StoreObject, Task
from cluster.rbac import Caller
from cluster.spec import ServiceSpec
from manager.rbac.claims import check_prefix
from manager.rbac.visible import may_see, uses
from manager.store import Transaction, View
from manager.store.tables import Table

T = TypeVar("T", bound=StoreObject)


class _Scoped(Transaction):
    """Reads leave other stacks' objects out; writes go to the transaction itself.

    What those reads can't see of conflicts, `check_changes` finds in the whole state.
    """

    __slots__ = ("caller", "service", "whole")

    def __init__(self, whole: Transaction, caller: Caller, service: ServiceSpec | None = None) -> None:
        self.index, self.whole, self.caller, self.service = whole.index, whole, caller, service

    def _sees(self, obj: StoreObject) -> bool:
        if (
            isinstance(obj, Network | Secret | Config)
            and self.service is not None
            and uses(self.service, obj)
        ):
            return True
        return not isinstance(obj, Service | Task | Network | Secret | Config) or may_see(
            obj, self.caller.stacks
        )

    def table(self, kind: str) -> Table:
        """Return the whole table: the readers below filter."""
        return self.whole.table(kind)

    def get(self, cls: type[T], id: str) -> T | None:
        """Return the object with this id, if the caller sees it."""
        obj = self.whole.get(cls, id)
        return obj if obj is not None and self._sees(obj) else None

    def all(self, cls: type[T]) -> Iterable[T]:
        """Return the objects of a kind that the caller sees."""
        return list(filter(self._sees, self.whole.all(cls)))

    def count(self, cls: type[T]) -> int:
        """Return how many objects of a kind exist in all stacks."""
        return self.whole.count(cls)

    def oldest_ids(self, cls: type[T], count: int) -> list[str]:
        """Return the ids of the oldest objects that the caller sees."""
        return [obj.id for obj in self.all(cls)][:count]

    def by_prefix(self, cls: type[T], prefix: str) -> list[T]:
        """Return the visible objects whose id has this prefix."""
        return list(filter(self._sees, self.whole.by_prefix(cls, prefix)))

    def _indexed(self, cls: type[T], index: str, key: str) -> list[T]:
        return list(filter(self._sees, super()._indexed(cls, index, key)))

    def create(self, obj: StoreObject) -> None:
        """Add an object."""
        check_prefix(self.whole, obj, self.caller)
        self.whole.create(obj)

    def update(self, obj: StoreObject) -> None:
        """Replace an object."""
        self.whole.update(obj)

    def delete(self, cls: type[T], id: str) -> None:
        """Remove an object."""
        self.whole.delete(cls, id)

    def written(self, begin: int = 0) -> Iterator[tuple[StoreObject | None, StoreObject | None]]:
        """Return what the transaction changes."""
        return self.whole.written(begin)


def scoped(tx: Transaction, caller: Caller) -> Transaction:
    """Return the transaction as the caller sees it."""
    return _Scoped(tx, caller) if caller.stacks else tx


def with_references(tx: Transaction, service: Service) -> Transaction:
    """Return the transaction in which what an administrator has given this service can be seen, too."""
    return _Scoped(tx.whole, tx.caller, service.spec) if isinstance(tx, _Scoped) else tx


def sees(view: View, obj: StoreObject) -> bool:
    """Return whether a view's reader may see an object that is not stored, such as a removed service."""
    return not isinstance(view, _Scoped) or view._sees(obj)


def unscoped(tx: Transaction) -> Transaction:
    """Return the transaction with the whole state."""
    return tx.whole if isinstance(tx, _Scoped) else tx
