"""The stand-ins of databases, with commands that write and read."""

from typing import NamedTuple

from tests.apps.real import images
from tests.apps.real.stand_in import StandIn


class Database(NamedTuple):
    """The shell commands log in with the password `$1`. `read` fails without what `write` has stored."""

    image: StandIn
    folder: str
    names: dict[str, str]
    passwords: tuple[str, ...]
    write: str
    read: str


_PSQL = 'PGPASSWORD=$1 psql -h "$(cat /etc/hostname)" -U shop -c'
_MARIADB = 'export MYSQL_PWD="$1"; mariadb -uroot -e "do 1" && mariadb -h127.0.0.1 -ushop shop -e'
DATABASES = {
    "postgres": Database(
        images.POSTGRES,
        "/var/lib/postgresql/data",
        {"POSTGRES_USER": "shop"},
        ("POSTGRES_PASSWORD",),
        f"{_PSQL} 'create table orders as select 7'",
        f"{_PSQL} 'select * from orders'",
    ),
    "mariadb": Database(
        images.MARIADB,
        "/var/lib/mysql",
        {"MARIADB_USER": "shop", "MARIADB_DATABASE": "shop"},
        ("MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"),
        f"{_MARIADB} 'create table orders as select 7'",
        f"{_MARIADB} 'select * from orders'",
    ),
    "rabbitmq": Database(
        images.RABBITMQ,
        "/var/lib/rabbitmq",
        {"RABBITMQ_DEFAULT_USER": "shop"},
        ("RABBITMQ_DEFAULT_PASS",),
        "rabbitmqctl add_vhost orders",
        'rabbitmqctl authenticate_user -- shop "$1" && rabbitmqctl list_permissions -p orders',
    ),
}
