"""The client of the Engine API raises these errors."""

from cluster.errors import Conflict, ErrorCode, NotFound, ShoalError, Unavailable

CERTIFICATES = "DOCKER_CERT_PATH, or --tlscacert, --tlscert and --tlskey (for an old swarm --from-certs)"
"""These settings say where the TLS files are."""
ASK_FOR_TLS = "set DOCKER_TLS_VERIFY=1 or give --tlsverify"


class EngineError(ShoalError):
    """The engine refused a request; the message is the engine's own. Decide by `status` and `error_code`."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status

    def __reduce__(self) -> tuple[object, ...]:
        """Let the error pass between processes, as from a pool's worker."""
        return type(self), (self.status, str(self)), vars(self)


class Denied(EngineError):
    """The engine does not know the caller (401), or the caller lacks the right (403)."""


class EngineNotFound(EngineError, NotFound):
    """The engine has no such object."""


class EngineConflict(EngineError, Conflict):
    """The engine says that the name is taken, or the object in use."""


class EngineUnavailable(EngineError, Unavailable):
    """The engine can't serve the request now, as without a leader."""


class OlderEngine(EngineError):
    """The engine lacks Shoal's own routes: it is dockerd, or a Shoal that is too old for this client."""

    error_code = ErrorCode.NO_ROUTE


class StaleVersion(EngineConflict):
    """The object has changed since the version that the update names: read it again."""


class NotAManager(EngineUnavailable):
    """The node runs no manager, so it has carried out nothing."""


class Unreachable(Unavailable):
    """No engine answers at the address."""


class Unanswered(Unreachable):
    """A request was sent, and its answer is missing or incomplete. The engine may have carried it out."""


class Closed(ShoalError):
    """The node has given up a tunnel's channel; the message is its reason."""


class TimedOut(ShoalError):
    """What was waited for has not happened in time."""


class RolloutFailed(ShoalError):
    """A service will not get to its spec: its update is paused or rolled back, or a task is given up."""


_BY_STATUS = {401: Denied, 403: Denied, 404: EngineNotFound, 409: EngineConflict, 503: EngineUnavailable}
_BY_CODE: dict[str, type[EngineError]] = {
    ErrorCode.OUT_OF_SEQUENCE: StaleVersion,
    ErrorCode.NO_MANAGER_HERE: NotAManager,
}


def engine_error(status: int, message: str, error_code: str | None = None) -> EngineError:
    """Return the typed error for a refusal. dockerd sends no `error_code`."""
    from cluster import docker_messages  # most commands end without an error

    message = docker_messages.without_rpc_prefix(message)
    error_code = docker_messages.error_code(error_code, message)
    kind = _BY_CODE.get(error_code) or _BY_STATUS.get(status, EngineError)
    return kind(status, message).coded(error_code)


def log_warning(text: str) -> None:
    """Give a warning to the logger `shoal.client`, which is silent until the program sets logging up."""
    import logging

    if (logger := logging.getLogger("shoal.client")).hasHandlers():
        logger.warning("%s", text)
