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
    """Return a quote of the last whole lines of a program's output, or of the end of a long last line."""
    lines = (" ".join(line.split()) for line in output.decode(errors="replace").splitlines())
    text = "\n".join(line for line in lines if line.strip("^~ "))  # a traceback's underlines need columns
    if len(text) > _MAX_CHARACTERS:
        whole_lines = text[-_MAX_CHARACTERS - 1 :].partition("\n")[2]
        text = whole_lines or "…" + text[1 - _MAX_CHARACTERS :]
    text = text.replace("\n", " ")
    return f'{writer} wrote "{text}"' if text else f"{writer} wrote nothing"


def with_quote(message: str, quote: str) -> str:
    """Return a message with its quote, for those who may read the task's log."""
    return f"{message}; {quote}" if quote else message
