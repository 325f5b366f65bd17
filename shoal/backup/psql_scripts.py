"""Edits a PostgreSQL dump so that psql drops nothing until all of the dump is loaded.

A dump drops first, and any of its later statements may fail. So the edited dump stops at the first error, and
does its work where no client sees it:

- A database that the dump drops and creates is loaded under a scratch name. One transaction at the end sets
  the roles, and renames all these databases. Only then are the replaced ones dropped (`psql_staging`).
- A dump that drops single objects of a database runs in a transaction from its first drop on.

What a valid dump may fail at, such as a grant to a role that the server lacks, is made to fail silently.
"""

import re
from collections.abc import AsyncIterator, Iterable

from shoal.backup import psql_staging as sql
from shoal.backup.psql_statements import Part, Splitter

HEADER = b"--\n-- PostgreSQL database "
"""The scripts of `pg_dump` and `pg_dumpall` begin so."""
_STOP_AT_ERRORS = b"\\set ON_ERROR_STOP on\n"
_NAME = rb'(?:(?:"[^"]*")+|[\w$\x80-\xff]+)'


def _pattern(text: bytes) -> re.Pattern[bytes]:
    return re.compile(text.replace(b" ", rb"\s+").replace(b"NAME", _NAME), re.DOTALL | re.IGNORECASE)


_SETTING = _pattern(rb"SET |RESET |SELECT pg_catalog\.set_config\(")
_ENCODING = _pattern(rb"SET client_encoding ")
_RESTRICT = re.compile(rb"\\(un)?restrict (\w+)")
_CONNECT = _pattern(rb"\\c(?:onnect)? (?:-reuse-previous=on )?(NAME)")
_DROP_DATABASE = _pattern(rb"DROP DATABASE (?:IF EXISTS )?(NAME)")
_CREATE_DATABASE = _pattern(rb"CREATE DATABASE (NAME)")
_ABOUT_DATABASE = _pattern(
    rb"(?:CREATE|ALTER|ALTER ROLE NAME IN|(?:COMMENT|SECURITY LABEL FOR NAME|(?:GRANT|REVOKE)[a-z,\s]+) ON)"
    rb" DATABASE (NAME)"
)
_LEFT_OUT = _pattern(
    rb"UPDATE pg_catalog\.pg_database SET datistemplate = false |DROP TABLESPACE "
    rb'|DROP EXTENSION (?:IF EXISTS )?"?plpgsql"?;'  # up to version 10; the edits are written in it
)
_DROP_ROLE = _pattern(rb"DROP ROLE (?:IF EXISTS )?(NAME)")
_CREATE_ROLE = _pattern(rb"CREATE ROLE (NAME)")
_ATTRIBUTES = _pattern(rb"ALTER ROLE (NAME) WITH([a-z\s]*)")
_MEMBERSHIP = _pattern(rb"GRANT (NAME) TO (NAME)")
_CREATE_TABLESPACE = _pattern(rb"CREATE TABLESPACE (NAME)")
_ABOUT_SERVER = _pattern(
    rb"(?:CREATE|ALTER|DROP|(?:COMMENT|SECURITY LABEL FOR NAME|(?:GRANT|REVOKE)[a-z,\s]+) ON)"
    rb" (?:ROLE(?! NAME IN DATABASE )|TABLESPACE|PARAMETER) |GRANT NAME TO "
)
_ABOUT_SUBSCRIPTION = _pattern(rb"(?:CREATE|ALTER|(?:COMMENT|SECURITY LABEL FOR NAME) ON) SUBSCRIPTION ")
_CREATE_EXTENSION = _pattern(rb"CREATE EXTENSION ")
_REFRESH = _pattern(rb"REFRESH MATERIALIZED VIEW ")
_USES_DATABASE_NAME = _pattern(rb"current_(?:database|catalog)|information_schema|dblink|CREATE SERVER ")
"""With these, a query can see the name of its database, or read a database by its name."""
_TRANSACTION = _pattern(rb"(?:BEGIN|COMMIT);")
_DROP = _pattern(
    rb"DROP |ALTER (?:FOREIGN )?(?:TABLE|DOMAIN) (?:IF EXISTS )?(?:ONLY )?NAME(?:\.NAME)? "
    rb"(?:ALTER COLUMN NAME )?DROP |SELECT pg_catalog\.lo_unlink\("
)
_NAMES_ROLE = _pattern(
    rb"ALTER\s.*\sOWNER TO NAME;|(?:GRANT|REVOKE|ALTER (?:DEFAULT|ROLE)|CREATE (?:POLICY|USER MAPPING)) "
)
_MISSING = (
    b"undefined_object OR undefined_table OR undefined_column OR undefined_function OR invalid_schema_name"
)
_TOLERATED = (
    (_DROP, _MISSING),
    (_NAMES_ROLE, b"undefined_object"),
    (_pattern(rb"SET SESSION AUTHORIZATION "), b"invalid_parameter_value"),
    (_pattern(rb"CREATE SCHEMA "), b"duplicate_schema"),
)
"""These errors lose nothing: what is to be dropped or a role does not exist, or a schema exists already."""


def _unquoted(name: bytes) -> bytes:
    return name[1:-1].replace(b'""', b'"') if name.startswith(b'"') else name.lower()


def _connected_database(argument: bytes) -> bytes:
    """`pg_dump` writes an unusual name as `"dbname='NAME'"`."""
    text = _unquoted(argument) if argument.startswith(b'"') else argument
    quoted = re.fullmatch(rb"dbname='(.*)'", text, re.DOTALL)
    return re.sub(rb"\\(.)", rb"\1", quoted[1]) if quoted else text


class _ServerStatements:
    """Collects a dump's statements about roles and tablespaces, which all databases share."""

    def __init__(self) -> None:
        self.lent: list[bytes] = []
        """PL/pgSQL that gives roles what the load needs. It changes no login, and takes nothing away."""
        self.tablespaces: list[bytes] = []
        self.deferred: list[bytes] = []
        """These wait for the swap."""

    def add(self, statement: bytes) -> None:
        if tablespace := _CREATE_TABLESPACE.match(statement):
            name = _unquoted(tablespace[1])
            self.tablespaces.append(sql.unless_present(b"pg_tablespace", b"spcname", name, statement))
        elif role := _DROP_ROLE.match(statement):
            statement = sql.run(sql.reset_role(_unquoted(role[1])))
        elif role := _CREATE_ROLE.match(statement):
            self.lent.append(sql.tolerating(b"duplicate_object", b"CREATE ROLE " + role[1]))
            statement = b"ALTER" + statement[len(b"CREATE") :]
        elif role := _ATTRIBUTES.match(statement):
            for right in sorted({b"SUPERUSER", b"BYPASSRLS"}.intersection(role[2].split())):
                self.lent.append(b"ALTER ROLE %b %b;" % (role[1], right))
        elif grant := _MEMBERSHIP.match(statement):
            membership = _unquoted(grant[1]), _unquoted(grant[2]), statement
            self.lent.append(sql.grant_membership(*membership, only_if_new=True))
            statement = sql.run(sql.grant_membership(*membership, only_if_new=False))
        self.deferred.append(b"" if tablespace else statement)


class StagedDump:
    """Edits a streamed dump. Input that is not a PostgreSQL dump in SQL format passes unchanged.

    With `needs_copy`, the load refuses to replace a database that `pg_dumpall` leaves out. Without
    `stops_at_errors`, psql goes on after an error as it does by default.
    """

    def __init__(self, *, needs_copy: bool = False, stops_at_errors: bool = True) -> None:
        self.name = sql.new_load_name()
        self.is_atomic = True
        """So far, no statement takes effect before the dump's end."""
        self.has_work_database = False
        """The load creates scratch databases, which a failure leaves behind."""
        self._needs_copy, self._stops_at_errors = needs_copy, stops_at_errors
        self._start: bytes | None = b""  # the first bytes, until they show what the input is
        self._splitter: Splitter | None = None
        self._server = _ServerStatements()
        self._dropped: set[bytes] = set()
        self._scratch: dict[bytes, bytes] = {}
        self._after_swap: list[bytes] = []
        self._using_their_name: set[bytes] = set()  # databases whose views are wrong under a scratch name
        self._database = b""  # the dump's name for psql's database; none before the first \connect
        self._connect = b""  # the dump's command that has opened that database
        self._encoding = b""  # the statement that sets the encoding of the roles' and databases' names
        self._key = b""  # while the dump forbids backslash commands, the key that allows them
        self._is_in_transaction = False

    def feed(self, piece: bytes) -> bytes:
        """Take the dump's next piece, and return the edited bytes that are ready for the load command."""
        prelude = b""
        if self._start is not None:
            self._start += piece
            if len(self._start) < len(HEADER):
                return b""
            piece, self._start = self._start, None
            if piece.startswith(HEADER):
                self._splitter, prelude = Splitter(), self._prelude()
        return prelude + self._edited_parts(self._splitter.feed(piece)) if self._splitter else piece

    def end(self) -> bytes:
        """Return the rest of the edited dump, which puts the loaded data in place."""
        if self._splitter is None:
            return self._start or b""
        rest = self._edited_parts(self._splitter.end())
        if not self._splitter.is_whole:
            ending = b"\n\\.\n" * self._splitter.is_in_rows
            return rest + ending + sql.failure(b"the dump ends within a statement") + b"\n"
        rest += self._server_statements() + self._commit()
        return rest + self._unrestricted(self._swap()) if self.has_work_database else rest

    def _prelude(self) -> bytes:
        # The errors' codes are the same in any language.
        variables = b"\\set VERBOSITY verbose\n\\set shoal_home :DBNAME\n\\set shoal_roles ''\n"
        return _STOP_AT_ERRORS * self._stops_at_errors + variables + self._settings()

    def _settings(self) -> bytes:
        """A database or a role may have settings that are meant for the application's sessions."""
        return (
            b"SET statement_timeout = 0; SET lock_timeout = 0; SET default_transaction_read_only = off; "
            b"SET application_name = %b;\n" % self.name
        )

    def _edited_parts(self, parts: Iterable[Part]) -> bytes:
        return b"".join(self._edited(text) if is_statement else text for text, is_statement in parts)

    def _edited(self, statement: bytes) -> bytes:
        if _LEFT_OUT.match(statement) or (self._is_in_transaction and _TRANSACTION.match(statement)):
            return b""
        if _ABOUT_SERVER.match(statement):
            self._server.add(statement)
            return b""
        if drop := _DROP_DATABASE.match(statement):
            self._dropped.add(name := _unquoted(drop[1]))
            return sql.check_replaceable(name, needs_copy=self._needs_copy)
        before = self._server_statements()
        if statement.startswith(b"\\"):
            return before + self._command(statement)
        if about := _ABOUT_DATABASE.match(statement):
            return before + self._about_database(statement, about)
        return before + self._within_database(statement)

    def _command(self, command: bytes) -> bytes:
        if restrict := _RESTRICT.match(command):
            self._key = b"" if restrict[1] else restrict[2]
        elif connect := _CONNECT.match(command):
            self._database, self._connect = _connected_database(connect[1]), command
            if scratch := self._scratch.get(self._database):
                command = b"\\connect %b\n" % scratch
            return self._commit() + command + self._settings()
        return command

    def _about_database(self, statement: bytes, about: re.Match[bytes]) -> bytes:
        name, creates, before = _unquoted(about[1]), _CREATE_DATABASE.match(statement), b""
        if creates and name in self._dropped:
            before = self._work_database()
            self._scratch.setdefault(name, b"%b_%d" % (self.name, len(self._scratch)))
        if scratch := self._scratch.get(name):
            return before + self._tolerant(statement[: about.start(1)] + scratch + statement[about.end(1) :])
        self.is_atomic &= self._is_in_transaction
        if creates:
            return self._unrestricted(sql.unless_present(b"pg_database", b"datname", name, statement))
        return self._tolerant(statement)

    def _within_database(self, statement: bytes) -> bytes:
        if _SETTING.match(statement):
            if not self._encoding and _ENCODING.match(statement):
                self._encoding = statement
        elif self._database in self._scratch:
            if _USES_DATABASE_NAME.search(statement):
                self._using_their_name.add(self._database)
            if _CREATE_EXTENSION.match(statement):
                return sql.under_own_name(self._database, statement)
            needs_name = self._database in self._using_their_name and _REFRESH.match(statement)
            # A subscription would keep a scratch database from its drop.
            if needs_name or _ABOUT_SUBSCRIPTION.match(statement):
                self._after_swap.append(self._connect + self._settings() + self._tolerant(statement))
                return b""
        elif not self._is_in_transaction:
            if self._stops_at_errors and _DROP.match(statement):
                self._is_in_transaction = True
                return b"BEGIN; " + self._tolerant(statement)
            self.is_atomic = False
        return self._tolerant(statement)

    @staticmethod
    def _tolerant(statement: bytes) -> bytes:
        for pattern, conditions in _TOLERATED:
            if pattern.match(statement):
                return sql.run(sql.tolerating(conditions, statement))
        return statement

    def _server_statements(self) -> bytes:
        """Lend the roles their rights, and keep the collected statements in a variable of psql.

        `LOAD_POSTGRES` looks for its own user's password before the first \\connect, at the start of a line.
        """
        if not self._server.deferred:
            return b""
        server, self._server = self._server, _ServerStatements()
        deferred = sql.literal(b"\n%b\n" % b"\n".join(server.deferred))
        commands = b"SELECT :'shoal_roles' || %b AS shoal_roles \\gset\n" % deferred
        lending = sql.lend(self.name, b"\n".join(server.lent))
        return self._work_database() + lending + self._unrestricted(commands + b"".join(server.tablespaces))

    def _work_database(self) -> bytes:
        if self.has_work_database:
            return b""
        self.has_work_database = True
        creation = b"CREATE DATABASE %b TEMPLATE template0;\n" % self.name
        return self._unrestricted(sql.clean_up(sql.ANY_LOAD)) + creation

    def _commit(self) -> bytes:
        if not self._is_in_transaction:
            return b""
        self._is_in_transaction = self.is_atomic = False
        return b"COMMIT;\n"

    def _swap(self) -> bytes:
        return b"".join(
            (
                _STOP_AT_ERRORS,
                b"\\connect %b\n%b%b\n" % (self.name, self._settings(), self._encoding),
                *(sql.check_replaceable(each, needs_copy=self._needs_copy) for each in self._scratch),
                sql.swap(self.name, b"SELECT :'shoal_roles' \\gexec\n", self._scratch.items()),
                b"\\set ON_ERROR_STOP off\n",
                *(each + b"\n" for each in self._after_swap),
                b'\\connect :"shoal_home"\n',
                self._settings(),
                sql.clean_up(sql.ANY_LOAD),  # a dump that was taken during a load has scratch databases too
            )
        )

    def _unrestricted(self, commands: bytes) -> bytes:
        if not self._key:
            return b"\n" + commands
        return b"\n\\unrestrict %b\n%b\\restrict %b\n" % (self._key, commands, self._key)


async def staged(dump: AsyncIterator[bytes], *, stops_at_errors: bool) -> AsyncIterator[bytes]:
    """Yield a dump, edited by `StagedDump`."""
    editor = StagedDump(stops_at_errors=stops_at_errors)
    async for piece in dump:
        yield editor.feed(piece)
    yield editor.end()
