"""The table of database engines."""

from typing import NamedTuple


class Engine(NamedTuple):
    """One row of the table."""

    name: str
    """For people. Nodes also report it in `TaskStatus.databases`, which is stored: never change one."""
    kinds: tuple[str, ...]
    """The values of the label `shoal.database` that name this engine."""
    images: tuple[str, ...]
    """Images that start the server by default, without registry, owner and tag."""
    programs: tuple[str, ...] = ()
    """The names of the server's executable."""


POSTGRES = Engine(
    "PostgreSQL",
    kinds=("postgres",),
    images=("postgres", "postgis", "pgvector", "timescaledb"),
    programs=("postgres", "postmaster"),
)
MYSQL = Engine(
    "MySQL or MariaDB",
    kinds=("mysql", "mariadb"),
    images=("mysql", "mariadb"),
    programs=("mysqld", "mariadbd"),
)
MONGODB = Engine("MongoDB", kinds=("mongodb",), images=("mongo",), programs=("mongod",))
REDIS = Engine(
    "Redis", kinds=("redis", "valkey"), images=("redis", "valkey"), programs=("redis-server", "valkey-server")
)
RABBITMQ = Engine("RabbitMQ", kinds=("rabbitmq",), images=("rabbitmq",), programs=("rabbitmq-server",))
ETCD = Engine("etcd", kinds=("etcd",), images=("etcd",), programs=("etcd",))
ELASTICSEARCH = Engine(
    "Elasticsearch or OpenSearch",
    kinds=("elasticsearch", "opensearch"),
    images=("elasticsearch", "opensearch"),
)
PROMETHEUS = Engine("Prometheus", kinds=("prometheus",), images=("prometheus",), programs=("prometheus",))
ENGINES = (POSTGRES, MYSQL, MONGODB, REDIS, RABBITMQ, ETCD, ELASTICSEARCH, PROMETHEUS)
