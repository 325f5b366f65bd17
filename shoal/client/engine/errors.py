"""The client of the Engine API raises these errors."""

from cluster import earlier_messages
from cluster.errors import ErrorCode, ShoalError, Unavailable


class EngineError(ShoalError):
    """The engine refused a request; the message is the engine's own. Decide by `status` and `error_code`."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class OlderEngine(EngineError):
    """The engine, or the manager that answers for it, is too old to have one of Shoal's own routes."""

    error_code = ErrorCode.NO_ROUTE


class StaleVersion(EngineError):
    """The object has changed since the version that the update names: read it again."""


class NotAManager(EngineError):
    """The node runs no manager, so it has carried out nothing."""


class Unreachable(Unavailable):
    """No engine answers at the address."""


_BY_CODE: dict[str, type[EngineError]] = {
    ErrorCode.OUT_OF_SEQUENCE: StaleVersion,
    ErrorCode.NO_MANAGER_HERE: NotAManager,
}


def engine_error(status: int, message: str, error_code: str | None = None) -> EngineError:
    """Return the typed error for a refusal. Earlier releases and dockerd send no `error_code`."""
    message = earlier_messages.without_rpc_prefix(message)
    error_code = earlier_messages.error_code(error_code, message)
    return _BY_CODE.get(error_code, EngineError)(status, message).coded(error_code)
