"""A database keeps its users in its files, so a copy expects the source's password until it is told another.

The scripts run in the target's tasks, and read the target's password there. They get the names of the
source's user and database, but never its password: whoever deploys the target controls those tasks.
"""

import asyncio
import json
import time
from collections.abc import Mapping
from contextlib import aclosing
from typing import NamedTuple
from urllib.parse import urlencode

from cluster.errors import ShoalError, Unavailable
from cluster.objects import Service
from manager.orchestrator.jobs.job import is_job
from shoal.backup.dumps import read_dump
from shoal.backup.node import Manager
from shoal.backup.restoring.dump_loader import START_SECONDS
from shoal.backup.restoring.into.sides import Side, Use, container_of

_RETRY_SECONDS = 2.0
_POSTGRES_SCRIPT = r"""
user=${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}
database=${POSTGRES_DB:-$(cat "${POSTGRES_DB_FILE:-/dev/null}")}
export PGPASSWORD="${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}"
user=${user:-postgres} old_user=${1:-postgres}
unset PGHOST  # only the local socket needs no password
admin=$old_user
psql -Xw -U "$admin" -d template1 -c '' 2>/dev/null || admin=$user
psql -Xwq -U "$admin" -d template1 -v ON_ERROR_STOP=1 -v VERBOSITY=terse -v user="$user" \
    -v old_user="$old_user" -v database="${database:-$user}" -v old_database="${2:-$old_user}" <<'SQL'
SELECT NOT pg_is_in_recovery() AS is_primary \gset
\if :is_primary
SET log_statement = none;
SET log_min_error_statement = panic;
SET log_min_duration_statement = -1;
\set password `printf %s "$PGPASSWORD"`
BEGIN;
SELECT format('CREATE ROLE %I SUPERUSER LOGIN', :'user')
    WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = :'user') \gexec
SELECT format('ALTER ROLE %I PASSWORD %L', rolname, :'password')
    FROM pg_roles WHERE rolname IN (:'user', :'old_user') \gexec
SELECT EXISTS (SELECT FROM pg_database WHERE datname = :'old_database' AND datname <> :'database') AS has_old,
    EXISTS (SELECT FROM pg_database WHERE datname = :'database') AS has_new \gset
-- The database `postgres` exists everywhere, so its presence does not say that the data is in it.
SELECT :'has_old' AND NOT (:'has_new' AND :'old_database' = 'postgres') AS renames \gset
\if :renames
SELECT format('ALTER DATABASE %I RENAME TO %I', :'database', :'database' || '_replaced')
    WHERE :'has_new' \gexec
ALTER DATABASE :"old_database" RENAME TO :"database";
\endif
COMMIT;
\endif
SQL
"""
_RABBITMQ_SCRIPT = r"""
set -e
user=${RABBITMQ_DEFAULT_USER:-guest} vhost=${RABBITMQ_DEFAULT_VHOST:-/} old_user=${1:-guest}
password=${RABBITMQ_DEFAULT_PASS:-guest}
rabbitmqctl change_password -- "$old_user" "$password"
[ "$user $vhost" != "$old_user ${2:-/}" ] || exit 0
rabbitmqctl add_user -- "$user" "$password" || rabbitmqctl change_password -- "$user" "$password"
rabbitmqctl set_user_tags "$user" administrator
rabbitmqctl add_vhost "$vhost"
rabbitmqctl set_permissions -p "$vhost" "$user" '.*' '.*' '.*'
"""


class Server(NamedTuple):
    """A server's official `images` keep its data in `folder`, and make its users from these variables.

    The `script` sets them again. Its arguments are the source's values of the `names`.
    """

    images: tuple[str, ...]
    folder: str
    names: tuple[str, ...]
    passwords: tuple[str, ...]
    script: str = ""

    def runs_on(self, use: Use) -> bool:
        """Return whether a replica is this server. Clients have the same variables, but not its folder."""
        if not use.data.written or is_job(use.service):
            return False
        image = use.service.spec.task_template.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        container = container_of(use.service)
        program = next(iter(container.command or container.args or ()), image)
        is_official = image in self.images and program.startswith((image, "-"))
        return is_official or f"{use.place.path}.".startswith(f"{self.folder.strip('/').replace('/', '.')}.")


POSTGRES = Server(
    ("postgres",),
    "/var/lib/postgresql",
    ("POSTGRES_USER", "POSTGRES_DB"),
    ("POSTGRES_PASSWORD",),
    _POSTGRES_SCRIPT,
)
RABBITMQ = Server(
    ("rabbitmq",),
    "/var/lib/rabbitmq",
    ("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_VHOST"),
    ("RABBITMQ_DEFAULT_PASS",),
    _RABBITMQ_SCRIPT,
)
MYSQL = Server(
    ("mysql", "mariadb"),
    "/var/lib/mysql",
    ("MYSQL_USER", "MYSQL_DATABASE", "MARIADB_USER", "MARIADB_DATABASE"),
    ("MYSQL_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"),
)
"""It has no script, as a running server lets nobody in without the present password."""


class Login(NamedTuple):
    """The target's `service` has other values for the variables `differing` than the source's had."""

    server: Server
    service: Service
    differing: tuple[str, ...]
    old_names: Mapping[str, str]


def login_of(source: Side, origin: Use, target: Side, use: Use) -> Login | None:
    """Return how a known server's login differs between the stacks, if it does."""
    old, new = source.variables(origin.service), target.variables(use.service)
    for server in (POSTGRES, RABBITMQ, MYSQL):
        differing = tuple(name for name in server.names + server.passwords if old.get(name) != new.get(name))
        if differing and server.runs_on(use):
            old_names = {name: old.get(name, "") for name in server.names}
            return Login(server, use.service, differing, old_names)
    return None


async def set_login(proxy: Manager, login: Login) -> None:
    """Run the script in each replica as soon as its server answers. Raises ShoalError.

    It does not wait for health, since a health check may need the new password.
    """
    command = ("sh", "-c", login.server.script, "sh", *login.old_names.values())
    filters = {"service": [login.service.id], "desired-state": ["running"]}
    path, deadline = "/tasks?" + urlencode({"filters": json.dumps(filters)}), time.monotonic() + START_SECONDS
    while True:
        try:
            if not (tasks := await proxy.call("GET", path)):
                raise Unavailable(f"service {login.service.spec.name} has no task")
            for task in tasks:
                await _run(proxy, task["ID"], command)
        except ShoalError:
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(_RETRY_SECONDS)
        else:
            return


async def _run(proxy: Manager, task_id: str, command: tuple[str, ...]) -> None:
    try:
        async with (
            asyncio.timeout(START_SECONDS),
            aclosing(read_dump(proxy, task_id, command, own=True)) as out,
        ):
            async for _ in out:
                pass
    except TimeoutError:
        raise Unavailable(f"its command did not end within {START_SECONDS:.0f} s") from None
