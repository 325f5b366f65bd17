"""A check reports its results as findings, each with a severity level."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum


class Level(StrEnum):
    """A level is the severity of a finding."""

    OK = "ok"
    NOTE = "note"
    """Shoal runs, without something that a user may want."""
    MISSING = "missing"
    """Shoal does not run, or not its main parts."""


@dataclass(frozen=True)
class Finding:
    """A finding is the result of one check."""

    area: str
    subject: str
    level: Level
    detail: str = ""
    cost: str = ""
    """This says what does not work because of the finding."""
    remedy: str = ""
    """This says how to fix the finding."""
    port: str = ""
    """A firewall blocks this port, as "4789/udp"."""


def fit(findings: Iterable[Finding]) -> bool:
    """Return true when nothing that Shoal requires is missing."""
    return all(finding.level is not Level.MISSING for finding in findings)
