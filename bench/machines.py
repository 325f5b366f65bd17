"""Benchmarks that need DRBD run on the machines of `tests/machines`, which have kernels of their own."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.machines.trio import Trio, three_machines

RECORDS = Path("build/bench-machines")
"""The machines' consoles stay in this folder."""


@contextmanager
def machines(count: int = 3, managers: int = 3) -> Iterator[Trio]:
    """Give a new cluster with the images of busybox and PostgreSQL, which is gone afterwards.

    Each machine has a core to itself, if the host has so many.
    """
    RECORDS.mkdir(parents=True, exist_ok=True)
    with three_machines(RECORDS.absolute()) as three:
        cluster = three.part(count, managers)
        if len(cores := sorted(os.sched_getaffinity(0))) >= count:
            for machine, core in zip(cluster.machines, cores, strict=False):
                machine.core = core
        cluster.found()
        yield cluster
