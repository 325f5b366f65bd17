"""A problem is something wrong with the cluster, as `shoal top`, the web page and notifications tell it."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple


class Problem(NamedTuple):
    """A problem says what is wrong and why in `text`, and what to do in `advice`, in whole sentences.

    `key` stays the same while the fault lasts, whatever the text says: "KIND/SUBJECT", as "node/ID".
    """

    key: str
    text: str
    advice: str
    parts: "tuple[Problem, ...]" = ()
    """A summary is one line for these problems. Notifications tell of each."""
    expected: bool = False
    """It is a normal part of a deployment so far, and worth no notification."""
    severity: int = 0
    """This small number ranks the states of one key. Notifications tell when it grows."""
    plain: str = ""
    """If `text` quotes what a task printed, this is the text without that."""

    def __str__(self) -> str:
        return f"{self.text} {self.advice}" if self.advice else self.text


def summary(key: str, text: str, parts: Sequence[Problem]) -> Problem:
    """Return one line for several problems. It has no advice, as each of them has its own."""
    return Problem(key, text, "", tuple(parts))


def capped(problems: Sequence[Problem], limit: int, rest: Callable[[int], str]) -> list[Problem]:
    """Return the first problems, and a summary of the others. `rest` makes its text from their number."""
    more = tuple(problems[limit:])
    return [*problems[:limit], *([summary("more", rest(len(more)), more)] if more else [])]


def single(problems: Iterable[Problem]) -> list[Problem]:
    """Return the problems, with each summary replaced by its parts."""
    return [part for problem in problems for part in problem.parts or (problem,)]
