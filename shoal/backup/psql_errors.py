"""Finds failed SQL statements in psql's standard error, because psql exits with 0 despite such failures."""

import re

from cluster.databases.scripts import NOTE
from cluster.errors import Unavailable
from cluster.values.task_output import QuotingError, quoted
from shoal.backup.psql_staging import LOADED

_LINE_BYTES = 1000
_QUOTED_ERRORS = 3
_ERROR_WORDS = (
    "ERROR|ERRORE|ERRO|ERREUR|FEHLER|FEL|BŁĄD|CHYBA|HATA|ОШИБКА|ПОМИЛКА|შეცდომა|오류|错误|錯誤|エラー"
    "|FATAL|FATALE|FATALT|ВАЖНО|ФАТАЛЬНО|치명적오류|致命错误"
)
"""The words for ERROR and FATAL in PostgreSQL's languages, because the server translates them."""
_ERROR = re.compile(rf"(?:psql:.*?:\d+: )?(?:{_ERROR_WORDS}):  (?:([0-9A-Z]{{5}}): )?(.*)".encode())
_HARMLESS_TEXT = re.compile(
    rb'(role|database|schema|extension) ".*" already exists'
    rb'|(role|database) ".*" does not exist'
    rb'|(current user|role ".*") cannot be dropped'
)
"""Matches the errors that a valid dump causes on a new server if it is not edited. They lose no rows."""
_DUPLICATES = (b"42P07", b"42710", b"42723", b"23505")
"""The SQLSTATE codes which say that a table, a type, a function or a key exists already."""


class StatementsFailed(QuotingError, Unavailable):
    """PostgreSQL has refused statements of a dump."""


class DatabaseNotEmpty(StatementsFailed):
    """The dump creates objects that exist already, usually because an init script has created them."""


class LoadErrors:
    """Parses a load command's standard error, and collects the SQL errors that are not harmless.

    Harmless errors are those that a valid dump causes on a new server, such as a role that exists already.
    """

    def __init__(self) -> None:
        self.notes: list[str] = []
        """Warnings for the user: the notes of Shoal's built-in script, and errors after the load's swap."""
        self._partial_line = b""
        self._is_loaded = False
        self._count = 0
        self._kind = StatementsFailed
        self._first: list[bytes] = []

    def feed(self, piece: bytes) -> None:
        """Parse the next piece of the load command's standard error."""
        *lines, self._partial_line = (e[:_LINE_BYTES] for e in (self._partial_line + piece).split(b"\n"))
        for line in lines:
            if line.startswith(NOTE.encode()):
                self.notes.append(line.decode(errors="replace").removeprefix(NOTE))
            elif line.endswith(LOADED):
                self._is_loaded = True
            elif error := _ERROR.match(line):
                self._take(error)

    def _take(self, error: re.Match[bytes]) -> None:
        code, text = error.groups()
        if self._is_loaded:
            self.notes.append(f"the dump's data is in place, but a later step failed: {quoted('psql', text)}")
        elif not _HARMLESS_TEXT.match(text):
            if not self._count and (code in _DUPLICATES or text.endswith(b" already exists")):
                self._kind = DatabaseNotEmpty
            self._count += 1
            self._first = [*self._first, error[0]][:_QUOTED_ERRORS]

    def check(self) -> None:
        """Raise StatementsFailed if any SQL statement has failed with an error that is not harmless.

        The exception quotes the first errors, because they usually cause the others.
        """
        self.feed(b"\n")
        if self._count:
            quote = "; ".join(quoted("it", line) for line in self._first)
            raise self._kind(f"{self._count} of the dump's SQL statements failed", quote)
