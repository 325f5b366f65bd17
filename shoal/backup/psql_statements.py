"""Splits a streamed script for psql into statements.

A line in a function's body, in a text or among a table's rows may look like a statement, so the split follows
SQL's quotes and comments. It does not follow parentheses or `BEGIN ATOMIC`: such a statement comes in parts.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

_GAP = re.compile(rb"(?:\s+|--[^\n]*\n|/\*.*?\*/)*", re.DOTALL)
_STATEMENT = re.compile(
    rb"""(?:
        [^'"$;/\\-]+
      | (?<!\b[Ee]) '[^']*'
      | (?<=\b[Ee]) '[^'\\]*(?:(?:\\.|'')[^'\\]*)*'(?!')
      | "[^"]*"
      | (?<=[\w$\x80-\xff]) \$
      | (\$[\w\x80-\xff]*\$) .*? \1
      | \$(?![\w\x80-\xff]*\$)
      | --[^\n]*\n | -(?!-)
      | /\*.*?\*/ | /(?!\*)
    )*
    (?P<end> ; | \\[^\n]*\n )?""",
    re.DOTALL | re.VERBOSE,
)
_COPY = re.compile(rb"COPY\s.*\sFROM\s+stdin\b", re.DOTALL | re.IGNORECASE)
_END_OF_ROWS = b"\n\\.\n"


class Part(NamedTuple):
    """A part of a script: a statement or a backslash command, or else comments, blank lines or rows."""

    text: bytes
    is_statement: bool


class Splitter:
    """Takes a script in pieces of any size, and returns its parts. Only an unfinished statement is kept."""

    def __init__(self) -> None:
        self._rest = bytearray()
        self._wanted = 0
        self.is_in_rows = False
        """The script is between a COPY and the end of its rows."""

    def feed(self, piece: bytes) -> Iterator[Part]:
        """Take the next piece, and yield the parts that are ready."""
        self._rest += piece
        if len(self._rest) >= self._wanted:
            yield from self._parts()
            self._wanted = 2 * len(self._rest)  # so that a long statement is not read anew for each piece

    def end(self) -> Iterator[Part]:
        """Yield the remaining parts. Afterwards, `is_whole` tells whether these were all."""
        self._rest += b"\n"
        yield from self._parts()

    @property
    def is_whole(self) -> bool:
        """Whether the script so far ends between two statements."""
        return not self._rest and not self.is_in_rows

    def _parts(self) -> Iterator[Part]:
        text, start = bytes(self._rest), 0
        while True:
            if self.is_in_rows:
                found = text.find(_END_OF_ROWS, start)
                self.is_in_rows = found < 0
                end = max(start, len(text) - len(_END_OF_ROWS)) if found < 0 else found + len(_END_OF_ROWS)
                yield Part(text[start:end], is_statement=False)
                start = end
                if self.is_in_rows:
                    break
            gap = _GAP.match(text, start)
            assert gap is not None
            yield Part(gap[0], is_statement=False)
            statement = _STATEMENT.match(text, start := gap.end())
            if statement is None or not statement["end"]:
                break
            start, self.is_in_rows = statement.end(), bool(_COPY.match(statement[0]))
            yield Part(statement[0], is_statement=True)
        del self._rest[:start]
