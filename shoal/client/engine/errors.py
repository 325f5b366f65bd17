"""The client of the Engine API raises these errors."""

from cluster.errors import ShoalError, Unavailable


class EngineError(ShoalError):
    """The engine refused a request; the message is the engine's own."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class OlderEngine(EngineError):
    """The engine, or the manager that answers for it, is too old to have one of Shoal's own routes."""


class Unreachable(Unavailable):
    """No engine answers at the address."""
