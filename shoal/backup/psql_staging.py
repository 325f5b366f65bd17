"""The SQL with which `psql_scripts` loads a dump beside PostgreSQL's present data, and then swaps the two.

A load has a random name, and its scratch databases begin with that name. The one that has exactly that name
is the *work database*. It is empty, and serves the session that renames the others, because a session can't
rename its own database. Its comment holds the statements that take back what the load has lent to roles.

The SQL runs on PostgreSQL 9.6 and later. A name is passed as the server stores it, without quotes.
"""

import itertools
import secrets
from collections.abc import Iterable

LOADED = b"shoal: the dump is in place"
"""The server prints this once the swap is committed. A later error leaves the dump's data in place."""
ANY_LOAD = b"shoal_load_[0-9a-f]{12}"
"""The pattern of `new_load_name`."""

_END_SESSIONS = b"""count(pg_terminate_backend(pid)) FROM pg_stat_activity
    WHERE pid <> pg_backend_pid() AND (usename IS NOT NULL OR current_setting('is_superuser')::bool)"""
"""Autovacuum has no user. Only a superuser may end it, but it gives way by itself."""
_MEMBERSHIPS = b"""(SELECT member, format('REVOKE %s FROM %s%s CASCADE', roleid::regrole, member::regrole,
    (SELECT ' GRANTED BY ' || quote_ident(rolname) FROM pg_roles WHERE oid = grantor)) AS revocation
    FROM pg_auth_members) memberships"""
_REVOCATIONS = b"""SELECT revocation FROM %b
    UNION SELECT format('ALTER ROLE %%I NOSUPERUSER', rolname) FROM pg_roles WHERE rolsuper
    UNION SELECT format('ALTER ROLE %%I NOBYPASSRLS', rolname) FROM pg_roles WHERE rolbypassrls
    UNION SELECT format('IF current_database() <> %%L THEN DROP ROLE %%I; END IF', work, rolname)
        FROM pg_roles"""
"""The statements that would take every role and right away. Under the swap, they keep the roles."""


def new_load_name() -> bytes:
    """Return a name that no other load has, so that no load can put another's databases in place."""
    return b"shoal_load_" + secrets.token_hex(6).encode()


def literal(text: bytes) -> bytes:
    """Return a text in dollar quotes, which change none of its bytes and depend on no setting."""
    tag = next(tag for number in itertools.count() if (tag := b"$q%d" % number) not in text)
    return b"%b$%b%b$" % (tag, text, tag)


def run(body: bytes, variables: bytes = b"") -> bytes:
    """Return a statement that runs statements of PL/pgSQL."""
    return b"DO %b;" % literal(b"DECLARE %b BEGIN %b END" % (variables, body))


def tolerating(conditions: bytes, statement: bytes) -> bytes:
    """Return PL/pgSQL that runs a statement, and ignores the errors that have these names."""
    return b"BEGIN EXECUTE %b; EXCEPTION WHEN %b THEN NULL; END;" % (literal(statement), conditions)


def failure(message: bytes) -> bytes:
    """Return a statement that fails."""
    return run(b"RAISE '%%', %b;" % literal(message))


def unless_present(catalog: bytes, column: bytes, name: bytes, creation: bytes) -> bytes:
    """Return a psql command that creates a database or a tablespace, unless the server has it."""
    arguments = (literal(creation), catalog, column, literal(name))
    return b"SELECT %b WHERE NOT EXISTS (SELECT FROM %b WHERE %b = %b) \\gexec\n" % arguments


def check_replaceable(database: bytes, *, needs_copy: bool) -> bytes:
    """Return a statement that fails if something other than its clients would keep a database from a drop."""
    body = b"""
IF EXISTS (SELECT FROM pg_prepared_xacts WHERE database = live) THEN
    RAISE 'database % has prepared transactions. Commit them, or roll them back', live;
ELSIF EXISTS (SELECT FROM pg_replication_slots WHERE database = live AND active) THEN
    RAISE 'database % has a replication slot that is in use. Stop its client', live;
ELSIF needs_copy AND EXISTS (SELECT FROM pg_database WHERE datname = live AND NOT datallowconn) THEN
    RAISE 'database % allows no connections, so the saved copy lacks it. Allow them, or add --no-copy', live;
ELSIF to_regclass('pg_subscription') IS NOT NULL THEN
    IF EXISTS (SELECT FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = live) THEN
        RAISE 'database % has subscriptions. Drop them', live;
    END IF;
END IF;"""
    return run(body, b"live name := %b; needs_copy bool := %a;" % (literal(database), needs_copy))


def under_own_name(database: bytes, creation: bytes) -> bytes:
    """Return a statement that creates an extension in a scratch database, which is to become `database`.

    The script of an extension such as pg_cron refuses any other database than the configured one. It is then
    run again while the two databases have each other's names. No other transaction ever sees that.
    """
    body = b"""
BEGIN EXECUTE creation;
EXCEPTION WHEN raise_exception THEN
    UPDATE pg_database SET datname = scratch || '_old' WHERE datname = live;
    UPDATE pg_database SET datname = live WHERE datname = scratch;
    EXECUTE creation;
    UPDATE pg_database SET datname = scratch WHERE datname = live;
    UPDATE pg_database SET datname = live WHERE datname = scratch || '_old';
END;"""
    variables = b"scratch name := current_database(); live name := %b; creation text := %b;"
    return run(body, variables % (literal(database), literal(creation)))


def grant_membership(role: bytes, member: bytes, statement: bytes, *, only_if_new: bool) -> bytes:
    """Return PL/pgSQL that runs a dump's `GRANT role TO member`.

    From version 16 on, the grantor must have the right to grant the role. Another server's first superuser
    has no such right here, so the loading user takes its place.
    """
    without_grantor = statement.partition(b" GRANTED BY ")[0]
    grant = b"BEGIN EXECUTE %b; EXCEPTION WHEN insufficient_privilege OR undefined_object THEN %b END;" % (
        literal(statement),
        tolerating(b"undefined_object", without_grantor),
    )
    condition = b"""IF NOT EXISTS (SELECT FROM pg_auth_members
    WHERE pg_get_userbyid(roleid) = %b AND pg_get_userbyid(member) = %b) THEN %b END IF;"""
    return condition % (literal(role), literal(member), grant) if only_if_new else grant


def reset_role(role: bytes) -> bytes:
    """Return PL/pgSQL that takes a role's password, memberships, settings and limits away, for its drop.

    A role can't be dropped while a database has objects of it.
    """
    return b"""DECLARE target name := %b; step text; BEGIN
FOR step IN SELECT unnest(ARRAY(SELECT revocation FROM %b WHERE member = r.oid)
        || format('ALTER ROLE %%I RESET ALL', target)
        || format('ALTER ROLE %%I PASSWORD NULL CONNECTION LIMIT -1%%s', target,
            CASE WHEN rolvaliduntil IS NOT NULL THEN ' VALID UNTIL ''infinity''' END))
    FROM pg_roles r WHERE rolname = target AND rolname <> session_user
LOOP EXECUTE step; END LOOP; END;""" % (literal(role), _MEMBERSHIPS)


def lend(load: bytes, grants: bytes) -> bytes:
    """Return a statement that runs `grants`, and notes on the work database how to take them back.

    A scratch database needs its owners, and a materialized view is filled with its owner's rights.
    """
    body = b"""
had := ARRAY(%(revocations)b);
%(grants)b
EXECUTE format('COMMENT ON DATABASE %%I IS %%L', work, concat(
    (SELECT string_agg(format('BEGIN %%s; EXCEPTION WHEN dependent_objects_still_exist OR undefined_object '
            || 'THEN NULL; END;', step), ' ' ORDER BY step LIKE 'IF %%')
        FROM ((%(revocations)b) EXCEPT SELECT unnest(had)) lent (step)),
    (SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = work)));"""
    values = {b"revocations": _REVOCATIONS % _MEMBERSHIPS, b"grants": grants}
    return run(body % values, b"work name := '%b'; had text[];" % load)


def swap(load: bytes, roles: bytes, databases: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return the transaction that puts a load in place. It runs in the work database.

    `roles` is a psql command that sets the dump's roles. `databases` are pairs of a name and a scratch name.
    """
    take_back = b"""
SELECT format('DO %%L', concat('BEGIN ', shobj_description(oid, 'pg_database'), ' END'))
    FROM pg_database WHERE datname = current_database() \\gexec
COMMENT ON DATABASE %b IS NULL;
"""
    renamings = b"".join(
        run(
            b"IF EXISTS (SELECT FROM pg_database WHERE datname = %b) THEN %b END IF; %b"
            % (literal(name), _rename(name, scratch + b"_old"), _rename(scratch, name))
        )
        for name, scratch in databases
    )
    return b"BEGIN;%b%b%b\nCOMMIT;\n%b\n" % (
        take_back % load,
        roles,
        renamings,
        run(b"RAISE INFO '%b';" % LOADED),
    )


def _rename(database: bytes, new_name: bytes) -> bytes:
    """RENAME keeps new clients out, and waits 5 s for the others. One may slip in just before it."""
    return b"""DECLARE present name := %b; BEGIN
FOR attempt IN 1..5 LOOP BEGIN
    PERFORM pg_stat_clear_snapshot();
    PERFORM %b AND datname = present;
    EXECUTE format('ALTER DATABASE %%I RENAME TO %%I', present, %b);
    EXIT;
EXCEPTION WHEN object_in_use THEN IF attempt = 5 THEN RAISE; END IF;
END; END LOOP; END;""" % (literal(database), _END_SESSIONS, literal(new_name))


def clean_up(load: bytes) -> bytes:
    """Return psql commands that end the loads of this name or pattern, and remove what they have left.

    That is the dump's data before the swap, and the replaced data after it.
    """
    return b"""
SELECT %(end_sessions)b AND (datname ~ '%(names)b' OR application_name ~ '%(names)b');
SELECT step FROM pg_database d, LATERAL (VALUES
    (1, CASE WHEN datistemplate THEN format('ALTER DATABASE %%I IS_TEMPLATE false', datname) END),
    (2, format('DROP DATABASE IF EXISTS %%I', datname)),
    -- Anyone who may create a database may write its comment.
    (3, CASE WHEN datname ~ '^%(load)b$' AND pg_get_userbyid(datdba) = current_user
        THEN format('DO %%L', concat('BEGIN ', shobj_description(d.oid, 'pg_database'), ' END')) END)
) steps (number, step) WHERE datname ~ '%(names)b' AND pg_has_role(datdba, 'USAGE') ORDER BY number \\gexec
""" % {b"end_sessions": _END_SESSIONS, b"load": load, b"names": b"^%b(_[0-9]+(_old)?)?$" % load}
