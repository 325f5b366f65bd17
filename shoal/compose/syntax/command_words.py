"""Split a command that is written as one text into words, as `docker stack` does (google/shlex).

Quotes and backslashes are a shell's; a `#` that begins a word begins a comment, up to the line's end.
"""

import re

_PIECE = re.compile(
    r"""
    (?P<blank>[ \t\r\n]+)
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
    words: list[str] = []
    word: str | None = None
    at = 0
    while at < len(text):
        if word is None and text[at] == "#":
            at = text.find("\n", at)
            if at < 0:
                break
        found = _PIECE.match(text, at)
        if found is None:
            raise ValueError(f"the quote or backslash in {text[at : at + 20]!r} has no end")
        at = found.end()
        if found["blank"]:
            if word is not None:
                words.append(word)
            word = None
        else:
            double = _ESCAPE.sub(r"\1", found["double"]) if found["double"] else ""
            word = (word or "") + (double or found["single"] or found["escaped"] or found["plain"] or "")
    return words if word is None else [*words, word]
