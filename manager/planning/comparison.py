"""One comparison says how two specs differ, in the words of a Compose file. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from cluster.objects.deployment import FieldChange
from cluster.spec.base import Spec
from cluster.values.stack_label import STACK
from manager.planning.file_keys import Entry, Listing, listing

_MAX_TEXT, _MAX_NAMES = 100, 10


def compared(old: Spec, new: Spec, *, own: bool = True) -> tuple[FieldChange, ...]:
    """Return how two specs differ. Both have their defaults filled in.

    An object that is not the stack's `own` may have further labels, and lacks the stack's.
    """
    return tuple(
        each
        for each in changes_between(listing(old), listing(new))
        if own or each.field != "labels" or (each.how != "removed" and each.key != STACK)
    )


def keys_of(changes: Iterable[FieldChange]) -> str:
    """Return the keys that change, for a sentence."""
    return ", ".join(dict.fromkeys(each.field for each in changes))


def changes_between(old: Listing, new: Listing) -> Iterator[FieldChange]:
    """Yield the entries that differ."""
    for key in new | old:
        had, has = old.get(key, {}), new.get(key, {})
        if had == has and list(had) != list(has):
            yield FieldChange(field=key, new="order changed")
        for name in has | had:
            before, after = had.get(name), has.get(name)
            if before != after:
                was, becomes = _texts(key, before, after)
                yield FieldChange(
                    field=key, key=name[: 2 * _MAX_TEXT], how=_how(before, after), old=was, new=becomes
                )


def _how(old: Entry | None, new: Entry | None) -> str:
    if old is None or new is None:
        return "added" if old is None else "removed"
    return "emptied" if new.value == "" != old.value else "changed"


def _texts(key: str, old: Entry | None, new: Entry | None) -> tuple[str, str]:
    """Return the old and the new text. If they don't show the difference, the new one names it."""
    if old is None or new is None or old.text != new.text:
        return _cut(old.text if old else ""), _cut(new.text if new else "")
    if old.value == new.value:
        return "", {"secrets": "new content", "configs": "new content"}.get(key, "")
    if isinstance(old.value, Spec) and isinstance(new.value, Spec):
        return "", keys_of(compared(old.value, new.value))
    return "", ""


def _cut(text: str) -> str:
    return text if len(text) <= _MAX_TEXT else f"{text[: _MAX_TEXT // 2]}…{text[-_MAX_TEXT // 2 :]}"


def listed(names: Sequence[str]) -> str:
    """Return the first few names, and how many more there are."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(names[:_MAX_NAMES]) + more


def printable(line: str) -> str:
    """A name can't begin a line of its own, or steer the terminal."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in line)
