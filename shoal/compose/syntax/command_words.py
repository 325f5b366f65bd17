"""Split a command that is written as one text into words, as `docker stack` does (google/shlex).

Quotes and backslashes are a shell's; a `#` that begins a word begins a comment, up to the line's end.
"""

import re

_PIECE = re.compile(
    r"""
    (?P<blank>\A\#[^\n]* | [ \t\r\n]+(?:\#[^\n]*)?)
    | "(?P<double>(?:[^"\\]|\\.)*)"
    | '(?P<single>[^']*)'
    | \\(?P<escaped>.)
    | (?P<plain>[^ \t\r\n"'\\]+)
    """,
    re.DOTALL | re.VERBOSE,
)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)


def split(text: str) -> list[str]:
    """Return the words of a command. Raises ValueError when a quote has no end."""
    arguments, end = scan(_PIECE, text)
    if end < len(text):
        raise ValueError(f"the quote or backslash in {text[end : end + 20]!r} has no end")
    return [each for each in arguments if each is not None]


def scan(pieces: re.Pattern[str], text: str) -> tuple[list[str | None], int]:
    """Return the words that a text begins with, None for one not begun, and where no piece matches.

    The pattern's groups are blanks, double quotes, single quotes, an escaped character, and plain text.
    """
    arguments: list[str | None] = [None]
    at = 0
    while piece := pieces.match(text, at):
        at, (blank, double, *others) = piece.end(), piece.groups("")
        if blank:
            arguments.append(None)
        else:
            arguments[-1] = (arguments[-1] or "") + _ESCAPE.sub(r"\1", double) + "".join(others)
    return arguments, at
