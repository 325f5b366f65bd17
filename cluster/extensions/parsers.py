"""These parsers read the kinds of value that several options have. Each raises InvalidArgument."""

import re
from collections.abc import Callable
from typing import NamedTuple

from cluster.errors import InvalidArgument
from cluster.values.booleans import yes_or_no
from cluster.values.quantities import duration, duration_text, whole

_SHARE = re.compile(r"([0-9]{1,9})( ?%)?", re.ASCII)


class Share(NamedTuple):
    """A share is a number of tasks, or a percentage of them."""

    number: int
    percent: bool

    def of(self, tasks: int) -> int:
        """Return how many of so many tasks the share is, rounded up."""
        return min(tasks, -(-tasks * self.number // 100) if self.percent else self.number)


def share(text: str) -> Share:
    """Parse `2` or `80%`."""
    match = _SHARE.fullmatch(text.strip())
    if match is None or (match[2] and int(match[1]) > 100):
        raise InvalidArgument(f"write a number of tasks, or a share as 80%, not {text!r}")
    return Share(int(match[1]), bool(match[2]))


def boolean(text: str) -> bool:
    """Parse true or false, in any of their usual spellings."""
    if (answer := yes_or_no(text.strip())) is None:
        raise InvalidArgument(f"write true or false, not {text!r}")
    return answer


def number(low: int, high: int) -> Callable[[str], int]:
    """Return a parser of whole numbers from `low` to `high`."""

    def parse(text: str) -> int:
        if (number := whole(text.strip(), high)) is None or number < low:
            raise InvalidArgument(f"write a whole number from {low} to {high}, not {text!r}")
        return number

    return parse


def time(*, zero: bool = True, limit: int = 0) -> Callable[[str], int]:
    """Return a parser of durations, which it gives in ns. `limit` is the maximum, if there is one."""

    def parse(text: str) -> int:
        if not (length := duration(text.strip())) and not zero:
            raise InvalidArgument(f"write a time longer than 0, such as 5s, not {text!r}")
        if limit and length > limit:
            raise InvalidArgument(f"{text!r} is too long: the longest is {duration_text(limit)}")
        return length

    return parse


def choice(*choices: str, any_case: bool = False) -> Callable[[str], str]:
    """Return a parser of one of these words."""

    def parse(text: str) -> str:
        if (word := text.strip().lower() if any_case else text.strip()) not in choices:
            raise InvalidArgument(f"write {' or '.join(filter(None, choices))}, not {text!r}")
        return word

    return parse
