"""What a program in a task printed may hold secrets, and so may a hook's command line. Pure.

So no error or warning holds either. Such a *quote* travels in a field beside the message, and is joined to it
only where it is shown: whatever passes on the message alone leaks nothing.
"""

from cluster.errors import ShoalError

_MAX_CHARACTERS = 200


class QuotingError(ShoalError):
    """A program in a task has failed. The message lacks the `quote`."""

    def __init__(self, message: str, quote: str = "") -> None:
        super().__init__(message)
        self.quote = quote


def quote_of(error: BaseException | None) -> str:
    """Return an error's quote; "" for most."""
    return error.quote if isinstance(error, QuotingError) else ""


def quoted(writer: str, output: bytes) -> str:
    """Return a quote of the end of a program's output."""
    text = " ".join(output.decode(errors="replace").split())[-_MAX_CHARACTERS:]
    return f'{writer} wrote "{text}"' if text else f"{writer} wrote nothing"


def with_quote(message: str, quote: str) -> str:
    """Return a message with its quote, for those who may read the task's log."""
    return f"{message}; {quote}" if quote else message
