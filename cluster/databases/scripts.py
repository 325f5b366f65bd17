"""The table's longer shell scripts. They run in a service's container, with its variables and secrets.

A script that sets a login reads the present password there. Its arguments are the backup's values of
`Logins.names`, but never the backup's password, which may be another stack's.
"""

REFUSED = 77
"""A script exits with this code if it has changed nothing and no retry can help, as after a refused login."""
NOTE = "shoal-note: "
"""A line on standard error that begins so is a warning for the user."""
ACCOUNT = "-- shoal-account: "
"""Such comments precede a dump of MySQL. Each has a statement that makes an account or grants it a right."""
KEEP_PASSWORD = b"-- keep the password\n"
"""This line before a dump makes `LOAD_POSTGRES` leave its user's password as the clients know it now."""

SET_POSTGRES_LOGIN = r"""
user=${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}
database=${POSTGRES_DB:-$(cat "${POSTGRES_DB_FILE:-/dev/null}")}
export PGPASSWORD="${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}"
user=${user:-postgres} old_user=${1:-postgres}
unset PGHOST  # only the local socket needs no password
admin=$old_user
accepts() { psql -Xw -U "$1" -d template1 -c ''; }
accepts "$admin" 2>/dev/null || admin=$user
if pg_isready -q && ! accepts "$admin" && pg_isready -q; then exit 77; fi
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
SET_RABBITMQ_LOGIN = r"""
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
SET_MYSQL_LOGIN = r"""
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

FLUSH_REDIS = r"""
end() { echo "$1"; exit 0; }
cli=$(command -v redis-cli || command -v valkey-cli) || end no-client
read -r port
# However a server was configured, its process title names its port: `redis-server *:26379 [sentinel]`.
user= modes=
for process in /proc/[0-9]*; do
    case $(cat "$process/comm") in redis-server | valkey-server) ;; *) continue ;; esac
    [ "$(cat "$process/cgroup")" = "$(cat /proc/self/cgroup)" ] || continue  # another container's
    title=$(tr '\0' '\n' <"$process/cmdline" | head -n 1)
    case $title in *"[sentinel]"*) modes=${modes:-sentinel}; continue ;; esac
    modes=server port=${port:-$(echo "$title" | sed -n 's/^[^ ]* [^ ]*:\([0-9][0-9]*\).*/\1/p')}
done 2>/dev/null
[ "$modes" = sentinel ] && end saved  # a Sentinel has no data
variable() { eval "printf %s \"\${$1}\""; }  # not every image has printenv
ask() { "$cli" -p "${port:-6379}" ${user:+--user "$user"} "$@" 2>/dev/null </dev/null; }
answers() { wanted=$1; shift; case $(ask "$@") in *"$wanted"*) return 0;; esac; return 1; }
await_save() { while answers rdb_bgsave_in_progress:1 info persistence; do sleep 1; done; }
password() {
    case $1 in
    text) printf %s "$2" ;;
    variable) variable "$2" ;;
    file) cat "$2" ;;
    file-variable) cat "$(variable "$2")" ;;
    config) sed -n "s/^ *requirepass  *[\"']\{0,1\}\(.*[^\"' ]\).*/\1/p" "$2" | tail -n 1 ;;
    esac 2>/dev/null </dev/null
}

until answers PONG ping; do
    { read -r user && read -r kind && IFS= read -r value; } || end no-access
    export REDISCLI_AUTH="$(password "$kind" "$value")"
done
answers aof_enabled:1 info persistence && end saved
answers _mode:sentinel info server && end saved
# A cache that never saves would load this file at every later start.
[ "$(ask config get save)" = save ] && end never-saves
await_save
answers started bgsave || end failed
await_save
answers rdb_last_bgsave_status:ok info persistence && end saved
end failed
"""
"""Prints one word, the outcome. Passwords come as input, since the audit log records commands: the input is
`redis_access.script_input`."""

_SETTING = r"""
setting() {
    for name; do
        eval "value=\$$name file=\$${name}_FILE"
        [ -z "$value" ] || { printf %s "$value"; return; }
        [ -z "$file" ] || { cat "$file"; return; }
    done
}
"""
"""`setting NAME...` prints the first of these variables that is set, or the file that its NAME_FILE names."""
_AWAIT_SET_UP = r"""
waited=0
until { is_set_up || is_refused; } >/dev/null 2>&1 </dev/null || [ $((waited += 1)) -gt 300 ]; do
    sleep 1
done
"""
"""In an empty volume, an image first runs a temporary server that only local clients can reach. Its end would
cut a load short. A server that never listens on the network gets the load after five minutes. A server
that is up and refuses the login is not awaited."""
_RESERVE = r"""
room() { df -Pk "$disk" 2>/dev/null | { read -r _; read -r _ _ _ free _; echo "${free:-0}"; }; }
reserve=$(($(room) / 2))
[ $reserve -lt 524288 ] || reserve=524288
is_short() { [ "$(room)" -lt $reserve ]; }
"""
"""`is_short` tells whether `$disk` has less than 512 MiB left, or half of its first room if that is less."""
REHEARSE = (
    "disk=/"
    + _RESERVE
    + r"""
exec 3<&0
sh -c "$1" <&3 &
while kill -0 $! 2>/dev/null; do
    ! is_short || { echo "the node's disk has no room for a second copy of the data" >&2; exit 77; }
    sleep 0.1
done
wait $!
"""
)
"""Runs the load script in its argument, and gives up before that fills the disk that the real server uses.
The load then ends with its one-off."""

_POSTGRES_LOGIN = (
    _SETTING
    + r"""
folder=${1:-$PGDATA} password=$(setting POSTGRES_PASSWORD POSTGRESQL_PASSWORD) fallback_user=$PGUSER
export PATH="$PATH${2:+:$2}" PGPASSWORD="${password:-$PGPASSWORD}" PGAPPNAME=shoal-backup PGCONNECT_TIMEOUT=10
unset PGHOST PGHOSTADDR PGSERVICE
log_in() {
    if [ -r "$folder/postmaster.pid" ]; then
        { read -r _; read -r _; read -r _; read -r port; read -r socket; } < "$folder/postmaster.pid"
        export PGHOST="${socket:-localhost}" PGPORT="$port"
    fi
    for user in "$(setting POSTGRES_USER POSTGRESQL_USERNAME)" postgres "$fallback_user"; do
        [ -n "$user" ] || continue
        # By default psql opens the database that is named after the user, which a dump then cannot drop.
        for database in postgres template1; do
            export PGUSER="$user" PGDATABASE=$database
            [ "$(psql -XwAtc 'SHOW is_superuser' 2>/dev/null </dev/null)" != on ] || return 0
        done
    done
    echo "psql is missing, or cannot log in as a superuser on the server's own socket" >&2
    return 1
}
is_set_up() { log_in && [ -n "$(psql -XwAtc 'SHOW listen_addresses')" ]; }
is_refused() { pg_isready -q && ! log_in && pg_isready -q; }
"""
)
POSTGRES_SESSION = _POSTGRES_LOGIN + "log_in && exec psql -XwAtq -v ON_ERROR_STOP=1 -v VERBOSITY=terse"
"""Runs psql as a superuser. The arguments are the server's data folder, and the folder of its program."""
# A command whose client is gone gets SIGHUP. As process 1, PostgreSQL inherits the command's orphans, and
# takes one that a signal has killed for a crashed backend: it then ends all sessions, and recovers.
# So parents outlive their children here. Only pg_dump, which sets a handler, obeys SIGTERM.
DUMP_POSTGRES = (
    _POSTGRES_LOGIN
    + r"""
log_in || exit
trap '' HUP TERM
pg_dumpall -w --clean --if-exists &
trap 'while kill -0 $! 2>/dev/null; do kill 0; sleep 0.1; done; exit 1' HUP
wait $!
"""
)
LOAD_POSTGRES = (
    _POSTGRES_LOGIN
    + _AWAIT_SET_UP
    + r"""
log_in && role=$(psql -XwAtc 'SELECT quote_ident(current_user)' </dev/null) || exit
# An interrupted load may have dropped `postgres`, and the dump can't drop the database that psql has open.
[ "$PGDATABASE" = postgres ] || { psql -Xwqc 'CREATE DATABASE postgres' 2>/dev/null </dev/null; log_in; }
# The dump sets its own time's password, and psql logs in anew for each database.
PGPASSWORD= psql -Xwc '' 2>/dev/null </dev/null && keeps= || keeps=1
trap 'exit 1' HUP
{
    while IFS= read -r line || { printf %s "$line"; false; }; do
        case $line in
        '-- keep the password') keeps=1; continue ;;
        "ALTER ROLE $role WITH "*" PASSWORD '"*)
            rest=${line#*" PASSWORD '"}
            [ -z "$keeps" ] || line=${line%%" PASSWORD '"*}${rest#*"'"} ;;
        esac
        printf '%s\n' "$line"
        case $line in '\connect '*) break ;; esac
    done
    exec cat
} | psql -Xwq
"""
)
WATCH_POSTGRES_LOAD = (
    r"""
commands=$1; shift
exec 3<&0
cat <&3 >/dev/null &
trap '' HUP  # it ends only `cat`, and leaves no orphan
"""
    + _POSTGRES_LOGIN
    + "disk=$folder/pg_wal/ is_full="
    + _RESERVE
    + r"""
clean_up() {
    log_in && "$@" psql -Xwq -v ON_ERROR_STOP=1 -v VERBOSITY=terse >/dev/null <<SQL
$commands
SQL
}
while kill -0 $! 2>/dev/null; do
    if is_short; then
        [ -n "$is_full" ] || echo "shoal-note: the database's disk is nearly full, so the load was stopped." \
            "It needs room for the dump's data beside the present data" >&2
        is_full=1
        clean_up 2>/dev/null
    fi
    sleep 0.1
done
clean_up exec
"""
)
"""Runs beside a load, until its input ends or its client is gone. Its argument has the psql commands that end
the load and remove its leftovers. It runs them at its end, and before the load fills the disk: a server that
can't write its WAL stops, and then can't drop anything."""

# The image creates some accounts of MySQL, MariaDB and MongoDB from the service's present variables. A load
# leaves their passwords as they are, also that of MariaDB's own health check.
_MYSQL_LOGIN = (
    _SETTING
    + r"""
client=$(command -v mariadb || echo mysql)
advice="Put the login of a user who owns the databases into MYSQL_USER and MYSQL_PASSWORD"
run() { program=$1; shift; "$program" -h localhost --user="$user" --default-character-set=utf8mb4 "$@"; }
ask() { run "$client" -NBre "$1" </dev/null; }
log_in() {
    user=root MYSQL_PWD=$(setting MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)
    export MYSQL_PWD
    if [ -z "$MYSQL_PWD" ] || [ -n "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
        ! ask 'DO 1' 2>/dev/null || return 0
        # Nobody knows root's password, but the application's user may do anything in its own database.
        user=$(setting MARIADB_USER MYSQL_USER) MYSQL_PWD=$(setting MARIADB_PASSWORD MYSQL_PASSWORD)
        [ -n "$user" ] || { echo "root cannot log in. $advice" >&2; return 1; }
    fi
    ask 'DO 1'
}
is_set_up() { log_in && [ "$(ask 'SELECT @@skip_networking')" = 0 ]; }
# The temporary server refuses logins too, until it has its users, but it has no port.
is_refused() {
    MYSQL_PWD= "$client" -h 127.0.0.1 --protocol=tcp --connect-timeout=5 --user=root -e 'DO 1' 2>&1 |
        grep -qE '1045|1130|1698' && ! log_in
}
"""
)
_MYSQL_ACCOUNTS = r"""
accounts() {
    own="user NOT IN ('root', 'healthcheck', 'healthchecker', 'mariadb.sys') AND user NOT LIKE 'mysql.%'
        AND (user, host) <> ('mysql', 'localhost')"
    account="CONCAT(QUOTE(user), '@', QUOTE(host))"
    case $(ask 'SELECT VERSION()') in
    *MariaDB*)
        # Only a role's creator is sure to be allowed to grant it.
        ask "SELECT CONCAT('CREATE OR REPLACE ROLE ', QUOTE(user)) FROM mysql.user
            WHERE is_role = 'Y' AND user <> 'PUBLIC'" || return
        users="$own AND is_role = 'N'" grantee="IF(is_role = 'Y', QUOTE(user), $account)" ;;
    *) users=$own grantee=$account ;;
    esac
    questions=$(ask "SELECT CONCAT('SHOW CREATE USER ', $account, ';') FROM mysql.user WHERE $users;
        SELECT CONCAT('SHOW GRANTS FOR ', $grantee, ';') FROM mysql.user WHERE $own") || return
    printf '%s\n' '/*!80017 SET print_identified_with_as_hex = ON */;' "$questions" |
        run "$client" -NBr || return
    ask "/*!80000 SELECT CONCAT('SET DEFAULT ROLE ', GROUP_CONCAT(QUOTE(default_role_user), '@',
        QUOTE(default_role_host)), ' TO ', $account) FROM mysql.default_roles WHERE $own
        GROUP BY user, host */"
}
# Only ALTER USER changes a password, so that a load can leave it out. MariaDB has one in a GRANT too.
print_accounts() {
    statements=$(accounts) || return
    method="[a-z0-9_]+( USING '[^']*')?"
    printf '%s\n' "$statements" | LC_ALL=C sed -E -e '/^$/d' -e 's/$/;/' \
        -e "/^GRANT /s/ IDENTIFIED (BY PASSWORD '[^']*'|VIA $method( OR $method)*)//" \
        -e '/^CREATE USER /{' -e 's/ DEFAULT ROLE `.*` REQUIRE / REQUIRE /' \
        -e h -e 's/^CREATE USER/& IF NOT EXISTS/p' -e g -e 's/^CREATE/ALTER/' -e '}' |
        LC_ALL=C sed 's/^/-- shoal-account: /'
}
"""
_MARIADB_HISTORY = r"""
can_dump_history() {
    "$dumper" --help | grep -q -e --dump-history && [ -z "$(ask "SELECT 1 FROM information_schema.columns
        WHERE generation_expression = 'ROW START' AND data_type = 'bigint' LIMIT 1")" ]
}
"""
"""MariaDB dumps the history of versioned tables only if asked, and then fails on one by transaction IDs."""
DUMP_MYSQL = (
    _MYSQL_LOGIN
    + _MYSQL_ACCOUNTS
    + _MARIADB_HISTORY
    + r"""
log_in && names=$(ask 'SHOW DATABASES') || exit
set --
while IFS= read -r name; do
    case $name in
    mysql | sys | information_schema | performance_schema | '#mysql50#'*) ;;
    *) set -- "$@" "$name" ;;
    esac
done <<NAMES
$names
NAMES
[ $# != 0 ] || [ "$user" = root ] || { echo "$user has no database. $advice" >&2; exit 1; }
[ "$user" != root ] || print_accounts || exit
[ $# != 0 ] || { echo '-- The server has no database.'; exit; }
dumper=$(command -v mariadb-dump || echo mysqldump)
case $("$dumper" --version) in *MariaDB*) options= ;; *) options=--set-gtid-purged=OFF ;; esac
! can_dump_history || options=--dump-history
run "$dumper" $options --single-transaction --routines --events --no-tablespaces --hex-blob \
    --max-allowed-packet=1G --add-drop-database --databases -- "$@"
"""
)
_FILL_MYSQL = r"""
log_in || exit
note() { echo "shoal-note: $*" >&2; }
accounts=
while IFS= read -r line; do
    case $line in '-- shoal-account: '*) ;; *) break ;; esac
    accounts="$accounts${line#*: }
"
done
# MySQL may store a trigger with its closing semicolon, and then rejects its own dump. No row ends so.
load() {
    { printf '%s\n' "$line"; cat; } |
        { LC_ALL=C sed -E -e 's,;( ?\*/ ?;;)$,\1,' "$@" || echo 'the dump broke off;'; } |
        run "$client" --max-allowed-packet=1G
}
set_accounts() {
    [ -n "$accounts" ] || return 0
    set --
    for name in "$(setting MARIADB_USER MYSQL_USER)" "$(setting MARIADB_REPLICATION_USER)"; do
        set -- "$@" -e "ALTER USER \`$name\`@\`%\`" -e "ALTER USER '$name'@'%'"
    done
    printf %s "$accounts" | grep -vF "$@" | run "$client" --force 2>&1 | grep '^ERROR' | sed 's/ near .*//'
}
if [ "$user" = root ]; then
    # A view needs its definer, and a right to a table or routine needs that table or routine.
    set_accounts >/dev/null
    load || exit
    failed=$(set_accounts | head -n 3 | tr '\n' ' ')
    [ -z "$failed" ] || note "some of the dump's accounts or rights are not restored: $failed"
    exit 0
fi

[ -z "$accounts" ] || note "the dump's accounts are not restored, because root cannot log in"
if ask 'SHOW GRANTS' | grep -qE '^GRANT .*(ALL PRIVILEGES|SUPER).* ON \*\.\* '; then load; exit; fi
trust="Start the server with --log-bin-trust-function-creators=1"
distrusts='SELECT @@log_bin AND NOT @@log_bin_trust_function_creators'
if [ "$(ask "$distrusts AND (
        EXISTS (SELECT 1 FROM information_schema.triggers WHERE trigger_schema <> 'sys') OR
        EXISTS (SELECT 1 FROM information_schema.routines
            WHERE routine_type = 'FUNCTION' AND routine_schema <> 'sys'))")" = 1 ]; then
    echo "$user could drop the triggers and functions, but not create them again. $trust" >&2
    exit 77
fi
# Such a user may name no other definer. No line of rows begins as these do, since dumps escape line ends.
start='^(/\*![0-9]+ CREATE\*/ /\*![0-9]+|/\*!50013|CREATE) DEFINER='
name='`([^`]|``)*`'
definers=$(mktemp /dev/shm/definers.XXXXXX || mktemp) || exit
trap 'rm -f "$definers"' EXIT
load -e "\\,$start$name,{" -e "w $definers" -e "s,$start$name(@$name)?,\\1 DEFINER=CURRENT_USER," -e '}' || {
    [ "$(ask "$distrusts")" != 1 ] || note "$user may not create triggers and functions. $trust"
    exit 1
}
others=$(LC_ALL=C sed -E "s,$start($name(@$name)?).*,\\2," "$definers" | tr -d '`' | sort -u |
    grep -vxF "$(ask 'SELECT CURRENT_USER()')" | tr '\n' ' ')
[ -z "$others" ] || note "the triggers, views, routines and events of ${others}now have the definer $user" \
    "and run with its rights, because root cannot log in"
"""
LOAD_MYSQL = _MYSQL_LOGIN + _AWAIT_SET_UP + _FILL_MYSQL

_MONGODB_LOGIN = (
    _SETTING
    + r"""
user=$(setting MONGO_INITDB_ROOT_USERNAME)
port() {
    for socket in /tmp/mongodb-*.sock; do [ -S "$socket" ] || socket=-27017.; done
    socket=${socket#*-}
    echo "${socket%.*}"
}
# The password goes through a pipe, since every user of the node can read a process's arguments.
run() {
    exec 3<&0
    printf "password: '%s'\n" "$(setting MONGO_INITDB_ROOT_PASSWORD | sed "s/'/''/g")" |
        "$@" --port "$(port)" --config /dev/fd/4 ${user:+--username="$user"} 4<&0 <&3
}
is_set_up() { grep -h ":$(printf %04X "$(port)") [0:]* 0A " /proc/net/tcp* | grep -qv ' 0100007F:'; }
is_refused() { false; }  # the wait needs no login
"""
)
DUMP_MONGODB = _MONGODB_LOGIN + "run mongodump --archive"
LOAD_MONGODB = (
    _MONGODB_LOGIN
    + _AWAIT_SET_UP
    + r"""
work=$(mktemp -d /dev/shm/accounts.XXXXXX || mktemp -d) && mkdir "$work/admin" || exit
trap 'rm -rf "$work"' EXIT
run mongorestore --archive --drop --stopOnError --nsExclude admin.system.version \
    --nsExclude admin.system.keys --nsExclude admin.tempusers --nsExclude admin.temproles \
    --nsFrom admin.system.users --nsTo admin.tempusers --nsFrom admin.system.roles --nsTo admin.temproles ||
    exit
save() { run mongodump --quiet --db admin --collection "$@" </dev/null; }
root=\"admin.$(printf %s "$user" | sed 's/["\\]/\\&/g')\" files=$work/admin/system
save tempusers --out - --query "{\"_id\": {\"\$ne\": $root}}" >"$files.users.bson" &&
    save temproles --out - >"$files.roles.bson" || exit
# Of two documents with one ID, the first counts.
for name in users roles; do save system.$name --out - >>"$files.$name.bson" || exit; done
[ -s "$files.users.bson" ] || [ -s "$files.roles.bson" ] || exit 0
# mongorestore wants the server's version, or before 8.1 {_id: "authSchema", currentVersion: 5}.
save system.version --out "$work" || exit
[ ! -e "$work/admin/prelude.json" ] || mv "$work/admin/prelude.json" "$work"
printf '\55\0\0\0\2_id\0\13\0\0\0authSchema\0\20currentVersion\0\5\0\0\0\0' >"$files.version.bson"
run mongorestore --drop --dir "$work" </dev/null
"""
)
"""`mongorestore` would replace all users, also root with its password. So the dump's users and roles first
go to the collections that it uses as scratch, and the second run merges them with the present ones."""
PRUNE_MONGODB = (
    _MONGODB_LOGIN
    + r"""
kept=$(mktemp) && cat >"$kept" || exit
trap 'rm -f "$kept"' EXIT
KEPT=$kept LOGIN=$user PASSWORD=$(setting MONGO_INITDB_ROOT_PASSWORD) mongosh --quiet --norc \
    --port "$(port)" --eval '
if (process.env.LOGIN) db.getSiblingDB("admin").auth(process.env.LOGIN, process.env.PASSWORD);
for (const [name, kept] of Object.entries(JSON.parse(fs.readFileSync(process.env.KEPT, "utf8")))) {
    if (["admin", "config", "local"].includes(name)) continue;
    const database = db.getSiblingDB(name);
    for (const each of database.getCollectionNames()) {
        if (!each.startsWith("system.") && !kept.includes(each)) database.getCollection(each).drop();
    }
}' >&2
"""
)
"""`mongorestore --drop` replaces only the dump's collections, so this drops the others of its databases.
The input is a JSON object with the dump's collections by their databases."""
