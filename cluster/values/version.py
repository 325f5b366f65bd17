"""Holds Shoal's version, which the build, the commands and the daemons all read from here."""

VERSION = "0.6.0.dev0"

_DOCKER = "29.7.0+shoal-"
"""Shoal serves the API of this version of Docker; what follows the `+` is SemVer's build metadata."""


def engine_version(own: str = VERSION) -> str:
    """Return the version for tools that check Docker's, with Shoal's own at its end: 29.7.0+shoal-0-2-0.

    Shoal's has no dots there, because cAdvisor refuses a text with two versions in it.
    """
    return _DOCKER + own.replace(".", "-")


def shoal_version_in(engine: str) -> str:
    """Return Shoal's own version from an engine's; that of dockerd stays as it is."""
    _, marker, own = engine.partition("+shoal-")
    return own.replace("-", ".") if marker else engine
