"""A problem's line ends with its severity, kind and age."""

from collections.abc import Mapping
from typing import Any

from cluster.seams import SECOND

_SPANS = ((86400, "days"), (3600, "h"), (60, "min"))


def with_details(report: Mapping[str, Any]) -> list[tuple[str, Mapping[str, Any]]]:
    """Return each problem's text with its fields. A report on the managers alone has no fields."""
    texts = report["Problems"]
    return list(zip(texts, report.get("ProblemDetails") or [{}] * len(texts), strict=True))


def problem_mark(problem: Mapping[str, Any], now: int) -> str:
    """Return a problem's severity, kind and age: `[critical node-down, 5 min]`."""
    seconds = max(0, now - problem["Since"]) // SECOND
    length, unit = next((each for each in _SPANS if seconds >= 2 * each[0]), (1, "s"))
    age = f", {seconds // length} {unit}" if now and problem["Since"] else ""
    return f"[{problem['Severity']} {problem['Kind']}{age}]"
