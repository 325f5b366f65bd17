"""The API for automation; see docs/reference/python.md. Only the names in `__all__` are offered.

Each loads at its first use, since every command imports a part of this package.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from shoal import _foreign_cluster

if _in_the_way := _foreign_cluster():
    raise ImportError(
        f"{_in_the_way} hides Shoal's own package `cluster`, which shoal.client needs. Rename it, or keep "
        "its folder out of Python's search path: `python -P SCRIPT` leaves out the script's own folder."
    )

if TYPE_CHECKING:
    from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
    from shoal.client.api import Client
    from shoal.client.engine.errors import Closed, Denied, EngineError, RolloutFailed, TimedOut, Unreachable
    from shoal.client.objects import (
        DeploymentFailed,
        Event,
        ExecResult,
        LogLine,
        Plan,
        Problem,
        Release,
        Service,
        Stack,
        Step,
        Task,
        Volume,
    )
    from shoal.client.streams import Stream

__all__ = [
    "Client",
    "Closed",
    "Conflict",
    "Denied",
    "DeploymentFailed",
    "EngineError",
    "Event",
    "ExecResult",
    "InvalidArgument",
    "LogLine",
    "NotFound",
    "Plan",
    "Problem",
    "Release",
    "RolloutFailed",
    "Service",
    "ShoalError",
    "Stack",
    "Step",
    "Stream",
    "Task",
    "TimedOut",
    "Unavailable",
    "Unreachable",
    "Volume",
]

if not TYPE_CHECKING:  # else a misspelt name would pass the type check

    def __getattr__(name: str) -> object:
        homes = "cluster.errors shoal.client.engine.errors shoal.client.objects shoal.client.api"
        for module in map(import_module, homes.split() if name in __all__ else ()):
            if name in vars(module):
                return vars(module)[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}", name=name)
