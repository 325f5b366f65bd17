"""A database keeps its users in its files, so restored data expects the backup's password at first.

The scripts run with the service's own variables and secrets, and read the present password there. They get
the names of the backup's user and database, but never its password: that may be another stack's.
"""

from collections.abc import Sequence

from manager.deployments.passwords.servers import MYSQL, POSTGRES, RABBITMQ, SERVERS, Server
from shoal.backup.restoring.sides import Use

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
_MYSQL_SCRIPT = r"""
set -e
differing=$1; shift
setting() {
    for name in "MARIADB_$1" "MYSQL_$1"; do
        eval "value=\$$name file=\$${name}_FILE"
        [ -z "$value" ] || { printf %s "$value"; return; }
        [ -z "$file" ] || { cat "$file"; return; }
    done
}
quoted() {
    printf "'%s'\n" "$(printf '%s\n' "$1" | sed -e "s/[\\\\']/\\\\&/g" -e '$!s/$/\\n/' | tr -d '\n')"
}
alter() {
    printf 'ALTER USER IF EXISTS %s@%s IDENTIFIED BY %s;\n' "$(quoted "$1")" "$(quoted "$2")" "$(quoted "$3")"
}
accepts() {
    until answer=$(MYSQL_PWD=$2 "$client" --no-defaults -h localhost --protocol=socket -S "$work/socket" \
            --user="$1" -e 'DO 1' 2>&1); do
        case $answer in *"ERROR 1"*) echo "$answer" >&2; return 1 ;; esac
        kill -0 $pid 2>/dev/null || { grep -F '[ERROR]' "$work/log" | grep -v IDENTIFIED >&2; return 1; }
        sleep 0.5
    done
}
user= root=
case $differing in *MARIADB_PASSWORD* | *MYSQL_PASSWORD*) user=$(setting USER) ;; esac
case $differing in *ROOT_PASSWORD*) root=root root_host=$(setting ROOT_HOST) ;; esac
[ -n "$user$root" ] || exit 0
server=$(command -v mariadbd || command -v mysqld) client=$(command -v mariadb || command -v mysql)
work=$(mktemp -d /dev/shm/login.XXXXXX)
trap 'rm -rf "$work"' EXIT
{
    echo "SET NAMES utf8mb4;"
    echo "SET sql_mode = '', sql_log_bin = 0;"
    [ -z "$user" ] || alter "$user" % "$(setting PASSWORD)"
    [ -z "$root" ] || alter root localhost "$(setting ROOT_PASSWORD)"
    [ -z "$root" ] || alter root "${root_host:-%}" "$(setting ROOT_PASSWORD)"
} >"$work/init.sql"
: >"$work/log"
if [ "$(id -u)" = 0 ]; then chown -R mysql "$work"; set -- "$@" --user=mysql; fi
"$server" "$@" --init-file="$work/init.sql" --socket="$work/socket" --pid-file="$work/pid" \
    --skip-networking --skip-log-error --general-log=0 --slow-query-log=0 --event-scheduler=OFF \
    --loose-skip-slave-start --loose-skip-replica-start --loose-wsrep-on=OFF --loose-mysqlx=OFF \
    >>"$work/log" 2>&1 &
pid=$! code=0
[ -z "$user" ] || accepts "$user" "$(setting PASSWORD)" || code=1
[ -z "$root" ] || accepts root "$(setting ROOT_PASSWORD)" || code=1
kill $pid 2>/dev/null
wait $pid
exit $code
"""
"""Its arguments are the differing variables, as one word, and the options of the service's server."""


SCRIPTS = {POSTGRES: _POSTGRES_SCRIPT, RABBITMQ: _RABBITMQ_SCRIPT, MYSQL: _MYSQL_SCRIPT}
"""Each sets its server's login again. Its arguments are the backup's values of the server's `names`."""


def server_of(use: Use) -> Server | None:
    """Return the known server that writes this data, if there is one."""
    return next(
        (each for each in SERVERS if use.data.written and each.runs_in(use.service, use.place.path)), None
    )


def mysql_options(command: Sequence[str]) -> Sequence[str]:
    """Return the options that a service's command gives its server, which may not open the data without."""
    for index, word in enumerate(command):
        if word.rpartition("/")[2] in ("mysqld", "mariadbd"):
            return command[index + 1 :]
    return command if command and command[0].startswith("-") else ()
