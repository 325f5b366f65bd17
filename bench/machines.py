"""Benchmarks that need DRBD run on the machines of `tests/machines`, which have kernels of their own."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.machines.trio import Trio, three_machines

RECORDS = Path("build/bench-machines")
"""The machines' consoles stay in this folder."""


@contextmanager
def machines(count: int = 3, managers: int = 3) -> Iterator[Trio]:
    """Give a new cluster with the images of busybox and PostgreSQL, which is gone afterwards."""
    RECORDS.mkdir(parents=True, exist_ok=True)
    with three_machines(RECORDS.absolute()) as three:
        cluster = three.part(count, managers)
        cluster.found()
        yield cluster
