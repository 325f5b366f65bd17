"""A canary deployment gives a new version to a few tasks first. Its labels are read during updates."""

from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Labels, Modes, Option, Who
from cluster.extensions.parsers import share, time
from cluster.spec import ServiceSpec

PREFIX = "shoal.release."
CANARY, AFTER, DEADLINE, ERRORS = (f"{PREFIX}{name}" for name in ("canary", "after", "deadline", "errors"))
ALL = "100%"
"""A promotion gives the new version this share."""


class Release(NamedTuple):
    """A service's updates follow these settings. Times are in ns, and 0 if they are not set."""

    canary: str = ""
    after: int = 0
    deadline: int = 0
    errors: float = 1.0
    """This share of the service's HTTP requests may fail."""

    def canaries(self, slots: int) -> int:
        """Return how many of so many slots get the new version first; all without a canary."""
        return share(self.canary).of(slots) if self.canary else slots


def release(labels: Labels) -> Release:
    """Return the settings for a service's updates. A bad value counts as not set."""
    return Release(**CANARIES.parse(labels))


def only_steers(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether two specs differ in nothing but the labels of canary deployments."""

    def others(spec: ServiceSpec) -> ServiceSpec:
        kept = {key: value for key, value in (spec.labels or {}).items() if not key.startswith(PREFIX)}
        return replace(spec, labels=kept or None)

    return old != new and others(old) == others(new)


def _canary(text: str) -> str:
    share(text)
    return text.strip()


def _errors(text: str) -> float:
    with suppress(InvalidArgument):
        if (limit := share(text)).percent and limit.number < 100:
            return limit.number / 100
    raise InvalidArgument(f"write a share of requests, as 5%, not {text!r}")


CANARIES = Extension(
    "Canary deployment",
    "how-to/canary.md",
    [
        Option(
            CANARY,
            _canary,
            "Number or percentage of tasks to update first, as a canary. The rest wait for its promotion",
            "10%",
            flag="--canary",
        ),
        Option(
            AFTER,
            time(),
            "Promote the canary automatically after it has run for this long",
            "5m",
            flag="--canary-after",
            needs=CANARY,
        ),
        Option(
            DEADLINE, time(), "Fail an update that takes longer than this", "30m", flag="--update-deadline"
        ),
        Option(
            ERRORS,
            _errors,
            "Fail an update if more than this percentage of the HTTP requests to its new tasks fail",
            "5%",
            flag="--update-max-errors",
        ),
    ],
    who=Who.TEAM,
    modes=Modes.NO_JOBS,
)
