"""Formats durations in docker's words (HumanDuration of docker/go-units)."""

from cluster.seams import SECOND

_STEPS = ((48, 1, "hours"), (14 * 24, 24, "days"), (60 * 24, 7 * 24, "weeks"), (730 * 24, 30 * 24, "months"))
"""Hours below which a unit is used, and how many it has."""


def in_words(nanoseconds: int) -> str:
    """Format a duration for people: `Less than a second`, `5 minutes`, `About an hour`, `3 weeks`."""
    seconds = max(0, nanoseconds) // SECOND
    if seconds < 60:
        return "Less than a second" if seconds < 1 else "1 second" if seconds == 1 else f"{seconds} seconds"
    if seconds < 3600:
        return "About a minute" if seconds < 120 else f"{seconds // 60} minutes"
    hours = (seconds + 1800) // 3600  # to the nearest
    if hours == 1:
        return "About an hour"
    return next(
        (f"{hours // length} {unit}" for below, length, unit in _STEPS if hours < below),
        f"{seconds // (365 * 24 * 3600)} years",
    )
