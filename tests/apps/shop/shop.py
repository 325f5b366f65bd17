"""The shop's programs: `web`, `reviews`, and `migrate VERSION`.

`POST /orders/N`, `/carts/N` and `/reviews/N` store a number. The answer names the process that stored it.
"""

import signal
import sqlite3
import sys
import urllib.request
import uuid
from collections.abc import Callable, Mapping
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2
import redis

PORT = 8000
TIMEOUT_SECONDS = 5
MIGRATIONS = (
    "CREATE TABLE IF NOT EXISTS orders (number bigint PRIMARY KEY)",
    "ALTER TABLE orders ADD COLUMN IF NOT EXISTS note text",
)


def database() -> "psycopg2.extensions.connection":
    return psycopg2.connect(
        host="db",
        dbname="shop",
        user="postgres",
        password=Path("/run/secrets/db_password").read_text().strip(),
        connect_timeout=TIMEOUT_SECONDS,
        tcp_user_timeout=TIMEOUT_SECONDS * 1000,
    )


def add_order(number: int) -> str:
    with closing(database()) as connection, connection, connection.cursor() as cursor:
        cursor.execute("INSERT INTO orders VALUES (%s) RETURNING pg_postmaster_start_time()::text", [number])
        return cursor.fetchone()[0]


def add_cart(number: int) -> str:
    with redis.Redis("redis", socket_timeout=TIMEOUT_SECONDS) as connection:
        return connection.pipeline().sadd("carts", number).info("server").execute()[1]["run_id"]


def add_review(number: int) -> str:
    with urllib.request.urlopen(f"http://reviews:{PORT}/reviews/{number}", b"", TIMEOUT_SECONDS) as answer:
        return answer.read().decode()


def serve(routes: Mapping[str, Callable[[int], str]]) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            kind, _, number = self.path.strip("/").partition("/")
            if kind not in routes or not number.isdecimal():
                self.send_error(404)
                return
            try:
                body = routes[kind](int(number)).encode()
            except (OSError, psycopg2.Error, redis.RedisError, sqlite3.Error) as error:
                self.send_error(503, explain=str(error))
                return
            self.send_response(201)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_request(self, code: object = "-", size: object = "-") -> None:
            """Only errors are logged."""

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingHTTPServer(("", PORT), Handler).serve_forever()


def web() -> None:
    serve({"orders": add_order, "carts": add_cart, "reviews": add_review})


def reviews() -> None:
    path, instance = "/data/reviews.db", uuid.uuid4().hex

    def add(number: int) -> str:
        with closing(sqlite3.connect(path)) as connection, connection:
            connection.execute("PRAGMA synchronous = FULL")
            connection.execute("INSERT INTO reviews VALUES (?)", [number])
        return instance

    # While one connection is open, the write-ahead log stays between requests.
    with closing(sqlite3.connect(path)) as keeper:
        keeper.execute("PRAGMA journal_mode = WAL")
        keeper.execute("CREATE TABLE IF NOT EXISTS reviews (number INTEGER PRIMARY KEY)")
        serve({"reviews": add})


def migrate(version: str) -> None:
    with closing(database()) as connection, connection, connection.cursor() as cursor:
        for statement in MIGRATIONS[: int(version)]:
            cursor.execute(statement)
    print(f"the schema has version {version}")


if __name__ == "__main__":
    {"web": web, "reviews": reviews, "migrate": migrate}[sys.argv[1]](*sys.argv[2:])
