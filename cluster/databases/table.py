"""The table of database engines. Its commands suit the official images, and the manual prints them."""

import struct
from dataclasses import dataclass
from typing import NamedTuple

from cluster.databases import scripts


class Greeting(NamedTuple):
    """A server that is asked the `question` includes `while_starting` in its answer until it is ready."""

    default_port: int
    question: bytes
    while_starting: bytes


class LoneFile(NamedTuple):
    """A server may keep all its data in one file, whose name an upload could have too."""

    name: str
    headers: tuple[bytes, ...]
    beside: tuple[str, ...]
    """The file counts only if every name in its folder has one of these endings."""


class Logins(NamedTuple):
    """An image creates its users from the variables `names` and `passwords`, but only in empty data."""

    folder: str
    """All versions of the image keep their data below this path. Restores store it to name the engine."""
    names: tuple[str, ...]
    passwords: tuple[str, ...]
    script: str
    """Sets the present login in restored data."""
    offline: bool = False
    """The server admits nobody without the earlier password, so the script starts one of its own."""


class Tools(NamedTuple):
    """The command lines of one product, to be run in its container. Forks have renamed their programs."""

    kind: str
    """The product's name in the label `shoal.database`."""
    version: str = ""
    dump: str = ""
    """A value for `shoal.backup.dump`, as `load` is for `shoal.backup.load`."""
    load: str = ""


@dataclass(frozen=True, eq=False)
class Engine:
    """One row of the table. An empty field means that the engine needs no such thing, or Shoal lacks it."""

    name: str
    """For people. Nodes also report it in `TaskStatus.databases`, which is stored: never change one."""
    tools: tuple[Tools, ...]
    images: tuple[str, ...]
    """Images that start the server by default, without registry, owner and tag."""
    files: tuple[str, ...]
    """Each entry lists paths that must all exist in one folder: a single name could be an upload."""
    lone_files: tuple[LoneFile, ...] = ()
    programs: tuple[str, ...] = ()
    """The names of the server's executable."""
    other_modes: tuple[str, ...] = ()
    """With one of these as its first argument, a program runs no server."""
    folder: str = ""
    """The programs keep their data here, unless the environment has `folder_variable`."""
    folder_variable: str = ""
    greeting: Greeting | None = None
    """Without one, the server is ready once it accepts a connection."""
    flush: str = ""
    """A script that writes acknowledged data to the disk, for a server that keeps it only in memory."""
    logins: Logins | None = None
    major_in_tag: str = ""
    """Finds the major version in an image's NAME:TAG, for a server that reads only that version's files."""


_POSTGRES_USER = '"${POSTGRES_USER:-$(cat "$POSTGRES_USER_FILE" 2>/dev/null || echo postgres)}"'
_POSTGRES_START_UP = b"user\0postgres\0application_name\0shoal\0\0"
POSTGRES_TOOLS = Tools(
    "postgres",
    version="postgres --version",
    dump=f"sh -c 'pg_dumpall --clean --if-exists -U {_POSTGRES_USER}'",
    # By default psql opens the database that is named after the user, which the dump then cannot drop.
    load=f"sh -c 'psql -d postgres -U {_POSTGRES_USER}'",
)
POSTGRES = Engine(
    "PostgreSQL",
    tools=(POSTGRES_TOOLS,),
    images=("postgres", "postgresql", "postgis", "pgvector", "timescaledb", "timescaledb-ha"),
    files=("PG_VERSION global/", "PG_VERSION postmaster.pid"),
    programs=("postgres", "postmaster"),
    folder="/var/lib/postgresql/data",
    folder_variable="PGDATA",
    # The start-up message of protocol 3.0, as pg_isready sends it, and the error `cannot_connect_now`.
    greeting=Greeting(
        5432, struct.pack("!IHH", 8 + len(_POSTGRES_START_UP), 3, 0) + _POSTGRES_START_UP, b"\0C57P03\0"
    ),
    logins=Logins(
        "/var/lib/postgresql",
        ("POSTGRES_USER", "POSTGRES_DB"),
        ("POSTGRES_PASSWORD",),
        scripts.SET_POSTGRES_LOGIN,
    ),
    major_in_tag=r"(?:^(?:postgres|postgresql|postgis):|[:-]pg)(9\.\d|[1-9]\d)(?![0-9a-f]{4}|\d)",
)

# The dumps of MySQL, MariaDB and MongoDB leave the accounts out. The image creates those from the service's
# present variables, and a load would replace their passwords, also that of MariaDB's own health check.
_MYSQL_LOGIN = 'export MYSQL_PWD="${MYSQL_ROOT_PASSWORD:-$(cat "$MYSQL_ROOT_PASSWORD_FILE" 2>/dev/null)}";'
_MARIADB_LOGIN = (
    'file="${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}"; '
    'export MYSQL_PWD="${MARIADB_ROOT_PASSWORD:-${MYSQL_ROOT_PASSWORD:-$(cat "$file" 2>/dev/null)}}";'
)
_MYSQL_DUMP = "-uroot --single-transaction --routines --events"
_OWN_DATABASES = '-uroot -Ne "SHOW DATABASES" | grep -vxE "mysql|sys|(information|performance)_schema"'
MYSQL_TOOLS = Tools(
    "mysql",
    version="mysqld --version",
    dump=f"sh -c '{_MYSQL_LOGIN} mysqldump {_MYSQL_DUMP} --set-gtid-purged=OFF "
    f"--databases $(mysql {_OWN_DATABASES})'",
    load=f"sh -c '{_MYSQL_LOGIN} mysql -uroot'",
)
MARIADB_TOOLS = Tools(
    "mariadb",
    version="mariadbd --version",
    dump=f"sh -c '{_MARIADB_LOGIN} mariadb-dump {_MYSQL_DUMP} --databases $(mariadb {_OWN_DATABASES})'",
    load=f"sh -c '{_MARIADB_LOGIN} mariadb -uroot'",
)
MYSQL = Engine(
    "MySQL or MariaDB",
    tools=(MYSQL_TOOLS, MARIADB_TOOLS),
    images=("mysql", "mysql-server", "mariadb"),
    files=("ibdata1 mysql/", "ibdata1 ib_logfile0", "ibdata1 mysql.ibd", "aria_log_control mysql/"),
    programs=("mysqld", "mariadbd"),
    folder="/var/lib/mysql",
    logins=Logins(
        "/var/lib/mysql",
        ("MYSQL_USER", "MYSQL_DATABASE", "MARIADB_USER", "MARIADB_DATABASE"),
        ("MYSQL_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"),
        scripts.SET_MYSQL_LOGIN,
        offline=True,
    ),
)

# The password goes through a pipe, since every user of the node can read a process's arguments.
_MONGODB_LOGIN = (
    'user="${MONGO_INITDB_ROOT_USERNAME:-$(cat "$MONGO_INITDB_ROOT_USERNAME_FILE" 2>/dev/null)}"; '
    'password="${MONGO_INITDB_ROOT_PASSWORD:-$(cat "$MONGO_INITDB_ROOT_PASSWORD_FILE" 2>/dev/null)}"; '
    'exec 3<&0; printf "password: |-\\n %s" "$password" |'
)
_MONGODB_OPTIONS = '--archive --config /dev/fd/4 ${user:+-u "$user"} 4<&0 <&3'
MONGODB = Engine(
    "MongoDB",
    tools=(
        Tools(
            "mongodb",
            version="mongod --version",
            dump=f"sh -c '{_MONGODB_LOGIN} mongodump {_MONGODB_OPTIONS}'",
            load=f'sh -c \'{_MONGODB_LOGIN} mongorestore --drop --stopOnError --nsExclude "admin.*" '
            f"{_MONGODB_OPTIONS}'",
        ),
    ),
    images=("mongo", "mongodb"),
    files=("WiredTiger WiredTiger.wt", "WiredTiger mongod.lock"),
    programs=("mongod",),
    folder="/data/db",
)

_BESIDE_REDIS = (".rdb", ".aof", ".conf", ".acl", ".log", ".pid", "lost+found", "appendonlydir")
REDIS = Engine(
    "Redis",
    tools=(
        Tools("redis", version="redis-server --version"),
        Tools("valkey", version="valkey-server --version"),
    ),
    images=("redis", "redis-stack", "redis-stack-server", "valkey"),
    files=("appendonlydir/appendonly.aof.manifest",),
    lone_files=(
        LoneFile("dump.rdb", (b"REDIS", b"VALKEY"), _BESIDE_REDIS),
        LoneFile("appendonly.aof", (b"REDIS", b"*"), _BESIDE_REDIS),
    ),
    programs=("redis-server", "valkey-server"),
    folder=".",
    greeting=Greeting(6379, b"PING\r\n", b"-LOADING"),
    flush=scripts.FLUSH_REDIS,
)

RABBITMQ = Engine(
    "RabbitMQ",
    tools=(Tools("rabbitmq"),),
    images=("rabbitmq",),
    files=(".erlang.cookie mnesia/", "msg_stores/vhosts/", "schema.DAT cluster_nodes.config"),
    programs=("rabbitmq-server",),
    folder="/var/lib/rabbitmq/mnesia",
    folder_variable="RABBITMQ_MNESIA_BASE",
    logins=Logins(
        "/var/lib/rabbitmq",
        ("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_VHOST"),
        ("RABBITMQ_DEFAULT_PASS",),
        scripts.SET_RABBITMQ_LOGIN,
    ),
)
ETCD = Engine(
    "etcd",
    tools=(Tools("etcd"),),
    images=("etcd",),
    files=("member/wal/ member/snap/",),
    programs=("etcd",),
    other_modes=("grpc-proxy", "gateway"),
)
ELASTICSEARCH = Engine(
    "Elasticsearch or OpenSearch",
    tools=(Tools("elasticsearch"), Tools("opensearch")),
    images=("elasticsearch", "opensearch"),
    files=("node.lock _state/",),
)
PROMETHEUS = Engine(
    "Prometheus",
    tools=(Tools("prometheus"),),
    images=("prometheus",),
    files=("chunks_head/ wal/",),
    programs=("prometheus",),
)
ENGINES = (POSTGRES, MYSQL, MONGODB, REDIS, RABBITMQ, ETCD, ELASTICSEARCH, PROMETHEUS)

CLIENT_OWNERS = ("mcp",)
"""These owners name a client's image after the server that it talks to."""
BITNAMI = "bitnami"
"""Bitnami's owner names and data folders begin so. Its images have other paths and socket logins than the
official ones, so no script of `Logins` suits them, even where the variables are the same."""
