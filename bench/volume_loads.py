"""The loads of `volume_copies`: shell scripts for a container."""

import shlex
from dataclasses import dataclass
from typing import NamedTuple

from bench.cluster import Json
from shoal.tools.demo.base_images import POSTGRES, Image
from tests.apps.images import SHOP

_BYTES_PER_SCALE, _ROWS_PER_SCALE = 15 << 20, 100_000
_CLIENTS = 4
_FILES = """\
import os, random, sys, time
verb, count, amount = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
def write(number, sync):
    file = os.open(f"/data/{number // 1000}/{number}", os.O_WRONLY | os.O_CREAT)
    os.write(file, os.urandom(4096))
    if sync:
        os.fsync(file)
    os.close(file)
if verb == "work":
    begun, done, slowest = time.monotonic(), 0, 0
    while (now := time.monotonic()) < begun + amount:
        write(random.randrange(count), True)
        done, slowest = done + 1, max(slowest, time.monotonic() - now)
    print(done / (now - begun), slowest)
else:
    for folder in range(count // 1000 + 1):
        os.makedirs(f"/data/{folder}", exist_ok=True)
    for number in sorted(random.sample(range(count), amount)):
        write(number, False)
"""


class Round(NamedTuple):
    """Transactions a second, and the slowest one."""

    rate: float
    slowest_seconds: float

    @classmethod
    def read(cls, output: str) -> "Round":
        """Take the two from the end of a script's output."""
        return cls(*map(float, output.split()[-2:]))


@dataclass(frozen=True)
class Load:
    """A container with a volume at `target`, and its scripts."""

    name: str
    about: str
    image: Image
    container: Json
    target: str
    fill: str
    work: str
    """Prints a `Round`."""
    settle: str
    """Writes out what `work` has left in memory."""
    changes: dict[str, str]
    """None, a small one and a large one."""


def database(size: int, seconds: int) -> Load:
    """pgbench's usual transactions, on tables of so many bytes."""
    scale = max(1, round(size / _BYTES_PER_SCALE))
    rows = scale * _ROWS_PER_SCALE
    psql = "psql -q -v ON_ERROR_STOP=1 -U postgres shop"
    settle = f"{psql} -c VACUUM -c CHECKPOINT"

    def update(where: str) -> str:
        return f"{psql} -c 'UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE {where}' -c CHECKPOINT"

    return Load(
        f"PostgreSQL, {size / (1 << 30):.2g} GiB",
        f"pgbench at scale {scale} with {_CLIENTS} clients.",
        POSTGRES,
        {"Env": ["POSTGRES_DB=shop", "POSTGRES_PASSWORD_FILE=/etc/hostname"]},
        "/var/lib/postgresql/data",
        f"timeout 120 sh -c 'until pg_isready -q; do sleep 1; done'; "
        f"pgbench -U postgres -iqs {scale} shop; {settle}",
        # Each line of the log is a second; its sixth field is the longest latency in microseconds.
        f"cd /tmp; rm -f pgbench_log*; pgbench -U postgres -c {_CLIENTS} -T {seconds} "
        "-l --aggregate-interval 1 shop >summary; awk '/^tps/ {print $3}' summary; "
        "awk '$6 > most {most = $6} END {print most / 1e6}' pgbench_log*",
        settle,
        {
            "no change": "true",
            "100 rows changed": update("aid <= 100"),
            "a tenth of the rows changed": update(f"aid <= {rows // 10}"),
        },
    )


def files(count: int, seconds: int) -> Load:
    """One writer among so many small files."""

    def script(verb: str, amount: int) -> str:
        return f"python3 -c {shlex.quote(_FILES)} {verb} {count} {amount}"

    return Load(
        f"{count:,} files",
        "a transaction rewrites one file of 4 KiB, chosen at random, and syncs it.",
        SHOP,
        {"Command": ["sleep", "1000000"], "StopSignal": "SIGKILL"},
        "/data",
        f"{script('change', count)}; sync -f /data",
        script("work", seconds),
        "sync -f /data",
        {
            "no change": "true",
            "10 files changed": script("change", min(10, count)),
            "a tenth of the files changed": script("change", count // 10),
        },
    )
