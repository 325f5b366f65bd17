"""Commands show a service's state as the managers' overview decides it."""

from collections.abc import Mapping
from typing import Any


def service_state(row: Mapping[str, Any]) -> str:
    """Return a job's state, `stopped`, or how many of the wanted tasks run."""
    if row.get("Stopped"):
        return "stopped"
    return str(row.get("Job") or f"{row['Running']}/{row['Desired']}")
