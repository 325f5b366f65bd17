"""These errors reach users. Each has an HTTP status; the API layer renders `{"message": …}`."""

from collections.abc import Sequence
from enum import StrEnum
from typing import Self

ERROR_CODE = "X-Shoal-Error"
"""This header of an error response has its `ErrorCode`. The body stays as dockerd's."""
OVERRIDES = "X-Shoal-Overrides"
"""This header of an error response has the flags of `shoal` that override the refusal, between spaces."""
NO_NODE = "--node="
"""Among `overrides`, this is the empty choice of nodes: the command must lose its `--node`."""
EITHER = "|"
"""This joins the flags of an override among which the user must choose."""


class ErrorCode(StrEnum):
    """Callers tell errors of one status apart by these codes, never by the message. A code never changes."""

    OTHER = "other"
    OUT_OF_SEQUENCE = "out-of-sequence"
    NO_MANAGER_HERE = "no-manager-here"
    NO_ROUTE = "no-route"
    TLS_ONLY = "tls-only"
    REGISTRY_DENIED = "registry-denied"
    WRONG_MODE = "wrong-mode"
    DEPLOYMENT_RUNNING = "deployment-running"
    DEPLOYMENT_REFUSED = "deployment-refused"
    NO_ROOM_TO_START_FIRST = "no-room-to-start-first"
    MANIFEST_UNKNOWN = "manifest-unknown"


class ShoalError(Exception):
    """A ShoalError has a message for the user that says what is wrong and what to do.

    `code` is gRPC's name for it. dockerd's managers put it before the message when they refuse a write.
    """

    status = 500
    code = ""
    error_code: str = ErrorCode.OTHER
    overrides: tuple[str, ...] = ()
    """These flags of `shoal` override the refusal. The last sentence of the message names them."""
    obstacles: tuple[tuple[str, str], ...] = ()
    """The message was made of these texts, each with the flag that overrides it, or ""."""

    def unless(self, flag: str) -> Self:
        """Name the flag that overrides this refusal, and return it. Its message has the safer ways out."""
        return self.listing([(str(self), flag)])

    def choosing(self, option: str, values: Sequence[str]) -> Self:
        """Ask the user to choose one of an option's values, and return the error."""
        flags = [f"{option}={value}" for value in sorted(values)]
        self.overrides = (EITHER.join(flags),)
        self.args = (f"{self}: choose one with {' or '.join(flags)}",)
        return self

    def listing(self, obstacles: Sequence[tuple[str, str]]) -> Self:
        """Make the message of these `obstacles`, and return the error. Flags come last, as the least safe."""
        self.obstacles = tuple(dict.fromkeys(obstacles))
        self.overrides = tuple(dict.fromkeys(flag for _, flag in obstacles if flag))
        to_correct = [text for text, flag in self.obstacles if not flag]
        is_mixed = bool(to_correct) or len(self.overrides) > 1
        to_allow = [f"{text} [{flag}]" if is_mixed else text for text, flag in self.obstacles if flag]
        ending = "Nothing was changed"
        if self.overrides:
            first = "correct the errors that show no [flag], and " if to_correct else ""
            ending += f". To continue anyway, {first}add {' '.join(self.overrides)}"
        self.args = ("\n".join([*to_correct, *to_allow, ending]),)
        return self

    def coded(self, error_code: str) -> Self:
        """Give the error an `ErrorCode`, and return it. A later release may send one that is unknown here."""
        self.error_code = error_code
        return self


def together(errors: Sequence[ShoalError]) -> ShoalError:
    """Return the first error, which decides status and exit code, with a message that has them all."""
    if len(errors) == 1:
        return errors[0]
    return errors[0].listing([each for error in errors for each in error.obstacles or [(str(error), "")]])


class InvalidArgument(ShoalError):
    """The request has an invalid argument (400)."""

    status = 400
    code = "InvalidArgument"


class BadRequest(InvalidArgument):
    """The request is malformed: it has bad JSON, no version, or an ambiguous name (400)."""

    code = ""


class FailedPrecondition(InvalidArgument):
    """The request is valid, but the cluster's current state does not allow it (400)."""

    code = "FailedPrecondition"


class MissingBindSource(InvalidArgument):
    """The node lacks the path that a container is to bind (400)."""

    def __init__(self, source: str) -> None:
        message = f'invalid mount config for type "bind": bind source path does not exist: {source}'
        if f"{source}/".startswith("/var/lib/docker/"):
            setting = '{"docker-root": "/var/lib/docker"} in /etc/shoal/daemon.json'
            message = f"Shoal has /var/lib/docker only on nodes with {setting}; {message}"
        super().__init__(message)
        self.source = source


class Unauthorized(ShoalError):
    """Credentials are missing or wrong (401)."""

    status = 401


class Forbidden(ShoalError):
    """The request is understood, but not permitted (403)."""

    status = 403


class NotFound(ShoalError):
    """The named object does not exist (404)."""

    status = 404


class Conflict(ShoalError):
    """The name is taken, or the object is in use (409)."""

    status = 409
    code = "AlreadyExists"


class OutOfSequence(InvalidArgument):
    """A write named an older version of the object than the stored one.

    The Engine answers this with 500 in old versions and 400 in new ones; Docker's clients look at the words.
    """

    code = "Unknown"
    error_code = ErrorCode.OUT_OF_SEQUENCE

    def __init__(self, what: str = "") -> None:
        super().__init__("update out of sequence" + (f": {what}" if what else ""))


class Unavailable(ShoalError):
    """The request can't be served now: no leader, no quorum, not a manager, or not in a cluster (503)."""

    status = 503


class NotImplementedHere(ShoalError):
    """The request needs a part of the Engine API that Shoal does not implement (501)."""

    status = 501
    code = "Unimplemented"
