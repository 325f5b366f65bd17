"""A new grant of stacks is judged here: whether the cluster can keep it, and whose stacks it meets. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from cluster.objects import User
from cluster.rbac import UserRole, matches
from manager.store import View

_NAMED = 5
"""A warning names so many stacks."""


def _patterns(users: Iterable[User]) -> set[tuple[str, bool]]:
    return {(each, user.role == UserRole.DEPLOYER.word) for user in users for each in user.patterns}


def overlaps(view: View, old: Sequence[User], new: Sequence[User]) -> Iterator[str]:
    """Yield a warning for each new grant that has, by a pattern, stacks that are there or are another's."""
    before = {user.name: user for user in old}
    for user in new:
        had = before.get(user.name) or User(name=user.name)
        others = [each for each in new if each.name != user.name] if user != had else []
        for entry in user.stacks if user != had else ():
            is_pattern = entry in user.patterns
            if entry in (had.patterns if is_pattern else had.stacks):
                continue
            if is_pattern and (running := [each for each in view.stacks() if matches(entry, each)]):
                yield f"{entry} also gives {user.name} stacks that exist already: {_listed(running)}"
            if shared := list(_shared(entry, is_pattern, others)):
                yield f"{user.name} shares stacks of {entry} with other deployers: {_listed(shared)}"


def _shared(entry: str, is_pattern: bool, users: Iterable[User]) -> Iterator[str]:
    for user in users:
        for theirs in user.stacks if user.role == UserRole.DEPLOYER.word else ():
            within = theirs in user.patterns and matches(theirs, entry)
            if theirs != entry and (within or (is_pattern and matches(entry, theirs))):
                yield f"{theirs} ({user.name})"


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return ", ".join(sorted(names)[:_NAMED]) + more
