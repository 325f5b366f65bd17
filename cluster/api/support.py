"""A support table says what Shoal does with each name that a user can give: a field, an option, an attribute.

Nothing is passed over in silence: a name is honoured, has no effect by its nature, or is refused, and the
table also says what happens to a name that it does not list.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from cluster.errors import InvalidArgument


class Verdict(Enum):
    """A verdict is what happens to a name that a user gave."""

    HONOURED = "honoured"
    NO_EFFECT = "no effect"
    WARNED = "no effect, with a warning"
    REFUSED = "refused"


class Support(NamedTuple):
    """An entry of a table has a verdict, and its reason as a clause for users: "it is for Windows"."""

    verdict: Verdict
    reason: str = ""


HONOURED = Support(Verdict.HONOURED)
"""Some code reads the value and carries it out."""


def no_effect(reason: str) -> Support:
    """Return the entry for a name that by its nature changes nothing here, and so needs no warning."""
    return Support(Verdict.NO_EFFECT, reason)


def warned(reason: str) -> Support:
    """Return the entry for a name that is accepted with a warning, because ignoring it does no harm."""
    return Support(Verdict.WARNED, reason)


def refused(reason: str) -> Support:
    """Return the entry for a name that, if ignored, would weaken protection or change the result."""
    return Support(Verdict.REFUSED, reason)


def honoured(names: str) -> dict[str, Support]:
    """Return entries for honoured names, which are given with spaces between them."""
    return dict.fromkeys(names.split(), HONOURED)


WARN_UNKNOWN = warned("Shoal does not know it")
REFUSE_UNKNOWN = refused(
    "Shoal does not know it, and ignoring it could weaken protection or change the result"
)


@dataclass(frozen=True)
class Table:
    """A table lists the names of one kind. `what` is the kind in messages: "log option".

    A name that ends in `*` stands for all names with that prefix. `unknown` judges the names not listed.
    """

    what: str
    entries: Mapping[str, Support]
    unknown: Support = WARN_UNKNOWN

    def support(self, name: str) -> Support:
        """Return a name's own entry, else that of its longest listed prefix, else `unknown`."""
        if (entry := self.entries.get(name)) is not None:
            return entry
        prefixes = [key for key in self.entries if key.endswith("*") and name.startswith(key[:-1])]
        return self.entries[max(prefixes, key=len)] if prefixes else self.unknown

    def check(self, names: Iterable[str]) -> list[str]:
        """Return the warnings for the names that a user gave. Raises InvalidArgument for a refused name."""
        return [warning for name in names if (warning := judge(self.what, name, self.support(name)))]


def judge(what: str, name: str, support: Support) -> str:
    """Return the warning for a name that a user gave, or "". Raises InvalidArgument if it is refused."""
    if support.verdict is Verdict.REFUSED:
        raise InvalidArgument(f"{what} {name[:200]!r} is not supported: {support.reason}")
    if support.verdict is Verdict.WARNED:
        return f"{what} {name[:200]!r} has no effect: {support.reason}"
    return ""
