"""Judges Shoal's answer to a case by BuildKit's."""

from enum import Enum

from tests.builds.generated.engine import Answer

_CRASHES = ("Internal Server Error", "Traceback", "[Errno", "error reading from server")
"""A refusal with these words is no sentence."""


class Verdict(Enum):
    """A verdict says how two answers relate. Only DIFFERENT breaks Shoal's promise."""

    EQUAL = "equal"
    REFUSED_BY_BOTH = "refused by both"
    REFUSED_BY_SHOAL = "refused by Shoal only"
    DIFFERENT = "different"


def verdict(expected: Answer, found: Answer) -> Verdict:
    """Return the verdict on Shoal's answer `found`."""
    if any(words in found.refusal for words in _CRASHES):
        return Verdict.DIFFERENT
    if found.refusal:
        return Verdict.REFUSED_BY_BOTH if expected.refusal else Verdict.REFUSED_BY_SHOAL
    return Verdict.EQUAL if expected == found else Verdict.DIFFERENT
