"""The shop's three stores: how each is written to, read, and checked for damage."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import NamedTuple

from tests.apps.wire import Writer, http_writer, postgres_writer, redis_writer

STACK = "shop"
PSQL = ("psql", "--username=postgres", "--dbname=shop", "--no-align", "--tuples-only", "--command")


class Store(NamedTuple):
    """A service with a volume of its name."""

    name: str
    table: str
    port: int
    connect: Callable[[str, int], AbstractContextManager[Writer]]
    read: tuple[str, ...]
    """A command for its container that prints all numbers."""
    check: tuple[str, ...]
    """One that fails if the data is damaged."""

    @property
    def full_name(self) -> str:
        """The service's and the volume's name in the cluster."""
        return f"{STACK}_{self.name}"


def _sqlite(statement: str, then: str) -> tuple[str, ...]:
    rows = f"[row[0] for row in sqlite3.connect('/data/reviews.db').execute({statement!r})]"
    return "python3", "-c", f"import sqlite3; rows = {rows}; {then}"


DB = Store(
    "db",
    "orders",
    5432,
    postgres_writer,
    (*PSQL, "SELECT number FROM orders"),
    ("pg_amcheck", "--username=postgres", "--install-missing", "--heapallindexed", "shop"),
)
REDIS = Store(
    "redis",
    "carts",
    6379,
    redis_writer,
    ("redis-cli", "-e", "SMEMBERS", "carts"),
    # On a copy, as the file grows meanwhile; Redis only appends whole commands.
    (
        "sh",
        "-c",
        "rm -rf /tmp/aof; cp -r /data/appendonlydir /tmp/aof && redis-check-aof /tmp/aof/*.manifest",
    ),
)
REVIEWS = Store(
    "reviews",
    "reviews",
    8000,
    partial(http_writer, "reviews"),
    _sqlite("SELECT number FROM reviews", "print(*rows)"),
    _sqlite("PRAGMA integrity_check", "assert rows == ['ok'], rows"),
)
STORES = (DB, REDIS, REVIEWS)
