"""PostgreSQL on a plain volume, with no setting of Shoal's, loses no row to a rename, a drain or an outage.

`MEBIBYTES` is the size of its largest table, and `AWAY_SECONDS` how long its host is away. `-s` prints how
long each event stops the writes.
"""

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from cluster.seams import SECOND
from shoal.tools.demo.base_images import POSTGRES
from tests.apps.client import writing
from tests.apps.events import await_down, powered_off
from tests.apps.ledger import overlaps
from tests.apps.stack import Shop
from tests.apps.stores import DB, PSQL, Store
from tests.apps.wire import PASSWORD
from tests.support.cluster import eventually, playground

MEBIBYTES = int(os.environ.get("MEBIBYTES", "16"))
AWAY_SECONDS = int(os.environ.get("AWAY_SECONDS", "75"))
_SLOW_SECONDS = 900
_ROWS = MEBIBYTES * 512

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(2400 + AWAY_SECONDS)]

SCHEMA = (
    "CREATE TABLE orders (number bigint PRIMARY KEY)",
    "CREATE TABLE stock (id integer PRIMARY KEY, sold integer DEFAULT 0, picture bytea)",
    # Each order changes a random page of the large table, so none of its files is ever at rest.
    "CREATE FUNCTION sell() RETURNS trigger LANGUAGE plpgsql AS $$ "
    f"DECLARE item integer := random() * {_ROWS}; "
    "BEGIN UPDATE stock SET sold = sold + 1 WHERE id = item; RETURN NEW; END $$",
    "CREATE TRIGGER sell AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION sell()",
)


def deploy(shop: Shop, folder: Path, name: str) -> Store:
    service = {
        "image": f"{POSTGRES.name}:{POSTGRES.tag}",
        "restart": "unless-stopped",
        "environment": {"POSTGRES_DB": "shop", "POSTGRES_PASSWORD_FILE": "/run/secrets/password"},
        "secrets": ["password"],
        "ports": [{"target": DB.port, "published": DB.port, "mode": "host"}],
        "volumes": ["data:/var/lib/postgresql/data"],
    }
    parts = {
        "services": {name: service},
        "volumes": {"data": {}},
        "secrets": {"password": {"content": PASSWORD}},
    }
    (file := folder / "compose.yaml").write_text(json.dumps({"name": "shop", **parts}))
    shop.shoal("deploy", "--yes", "--prune", "--resolve-image=never", "-f", str(file))
    return DB._replace(name=name)


def fill(shop: Shop, db: Store) -> None:
    def sql(*statements: str) -> None:
        shop.run_in(db, *PSQL[:-1], "--set=ON_ERROR_STOP=1", *(f"--command={each}" for each in statements))

    eventually("it listens", lambda: shop.run_in(db, "pg_isready", "--host=127.0.0.1"), _SLOW_SECONDS, 1)
    sql(*SCHEMA, "ALTER SYSTEM SET max_wal_size = '128MB'", "SELECT pg_reload_conf()")
    for first in range(0, _ROWS, 32768):
        ids = f"generate_series({first}, {min(first + 32768, _ROWS) - 1}) id"
        sql(f"INSERT INTO stock SELECT id, 0, pg_read_binary_file('/dev/urandom', 0, 1900) FROM {ids}")
    sql("ALTER SYSTEM RESET max_wal_size", "SELECT pg_reload_conf()", "CHECKPOINT")


@contextmanager
def timed(shop: Shop, event: str) -> Iterator[None]:
    """Print the longest time without an acknowledged write, from before an event until after it."""
    since = time.time_ns()
    shop.await_writes(stores=[DB])
    yield
    shop.await_writes(stores=[DB])
    answers = sorted(each.answered for each in shop.ledger.entries(DB.name, since))
    pause = max(later - earlier for earlier, later in pairwise(answers)) / SECOND
    print(f"{event}: writes stopped for {pause:.1f} s of {(time.time_ns() - since) / SECOND:.0f} s")


def verify(shop: Shop, db: Store) -> None:
    acknowledged = shop.ledger.entries(DB.name)
    stored = set(map(int, shop.run_in(db, *db.read).split()))
    assert not {each.number for each in acknowledged} - stored
    assert not overlaps(acknowledged)
    print(f"0 of {len(acknowledged)} acknowledged rows lost")


def test_a_rename_a_drain_and_an_outage_lose_no_row(docker_command: None, tmp_path: Path) -> None:
    with playground(managers=1) as cluster:
        cluster.load(POSTGRES.archive())
        shop = Shop(cluster, {})
        shop.set_availability("pause", "host1", "host3")
        fill(shop, deploy(shop, tmp_path, "db"))
        shop.set_availability("active", "host3")
        with writing(cluster, shop.ledger, [DB], web=False):
            with timed(shop, "rename"):
                db = deploy(shop, tmp_path, "postgres")
            verify(shop, db)

            with timed(shop, f"drain with {MEBIBYTES} MiB"):
                shop.set_availability("drain", "host2")
                eventually("it has moved", lambda: shop.host(db) == "host3", _SLOW_SECONDS, 2)
            verify(shop, db)

            shop.set_availability("active", "host2")
            with timed(shop, f"host away for {AWAY_SECONDS} s"), powered_off(shop, "host3"):
                await_down(shop, "host3")
                time.sleep(AWAY_SECONDS)  # how long the fault lasts
            verify(shop, db)
            assert shop.host(db) == "host3"
            shop.run_in(db, *db.check)
