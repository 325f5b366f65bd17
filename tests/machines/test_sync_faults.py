"""PostgreSQL on a sync volume loses no acknowledged row, whatever happens to the machines.

SEED and FAULTS choose the faults. Their timing is up to the machines.
"""

import os
import re
import time
from itertools import pairwise

import pytest

from cluster.seams import SECOND
from tests.apps.ledger import overlaps
from tests.apps.stores import DB
from tests.machines import faults
from tests.machines.database import MIB, SIZE, Database, counter
from tests.machines.trio import Trio

SEED, FAULTS = os.environ.get("SEED", "1"), int(os.environ.get("FAULTS", "30"))
AWAY_SECONDS = 60.0
LOG_TO_CONSOLE = """
printf 'ForwardToKMsg=yes\\nMaxLevelKMsg=info\\n' >>/etc/systemd/journald.conf
echo kernel.printk_devkmsg=on >/etc/sysctl.d/console.conf
systemctl restart systemd-sysctl systemd-journald; sync
"""
"""A machine's console outlasts a power cut, and its journal does not."""

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800 + 300 * FAULTS)]


def test_random_faults_lose_no_acknowledged_row(trio: Trio) -> None:
    trio.run(LOG_TO_CONSOLE)
    database = Database(trio)
    database.deploy()
    with database.writing():
        database.await_writes()
        for number, fault in enumerate(faults.draw(SEED, FAULTS), 1):
            _suffer(database, number, fault)
    _check(database)
    print(f"seed {SEED}: {FAULTS} faults, {len(database.ledger.entries(DB.name))} rows, none lost")


def test_a_node_that_was_away_for_a_minute_gets_only_what_has_changed(trio: Trio) -> None:
    database = Database(trio)
    database.deploy()
    with database.writing():
        _away(database)
    _check(database)


def _away(database: Database) -> None:
    database.write_ballast(database.primary(), SIZE // 4)
    for role in ("secondary", "primary"):
        roles = database.settled()
        away = getattr(roles, role)
        stays = roles.primary if away is roles.secondary else roles.secondary
        before = counter(stays, "dw")
        away.cut_power()
        back = time.monotonic() + AWAY_SECONDS
        time.sleep(5)
        database.await_writes()
        database.write_ballast(stays, 16 * MIB)
        time.sleep(max(0, back - time.monotonic()))
        away.start()
        assert database.settled()[:2] == (stays, away)
        received, written = counter(away, "nr"), counter(stays, "dw") - before
        print(
            f"{role} away: {received / MIB:.1f} MiB received, {written / MIB:.1f} written, of {SIZE // MIB}"
        )
        assert 16 * MIB <= received <= written + 4 * MIB


def _suffer(database: Database, number: int, fault: faults.Fault) -> None:
    """Cause a fault. After it the database comes back by itself, with every row."""
    roles, begun = database.settled(), time.time_ns()
    names = ", ".join(f"{role} {machine.name}" for role, machine in roles._asdict().items())
    print(f"{time.strftime('%T')} {number}. {fault}: {names}", flush=True)
    faults.cause(database, roles, fault)
    database.await_writes()
    database.settled()
    database.await_writes()
    assert not database.lost(begun - 10 * SECOND)
    assert not overlaps(database.ledger.entries(DB.name))
    _check_consoles(database.trio)
    times = [begun, *sorted(each.answered for each in database.ledger.entries(DB.name, begun))]
    pause = max(later - earlier for earlier, later in pairwise(times))
    print(f"    no row for {pause / SECOND:.1f} s", flush=True)


def _check(database: Database) -> None:
    """No row is lost, there never were two writers, and database and copies are sound."""
    primary = database.settled().primary
    assert not database.lost()
    assert not overlaps(database.ledger.entries(DB.name))
    database.inside(primary, *DB.check)
    assert database.differences() == 0
    _check_consoles(database.trio)


def _check_consoles(trio: Trio) -> None:
    for machine in trio.machines:
        console = machine.console.read_text(errors="replace")
        assert not re.findall("Split-Brain|Unrelated data|Concurrent writes|Kernel panic", console), (
            machine.name
        )
