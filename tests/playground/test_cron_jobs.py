"""Jobs that run by a schedule, while managers come and go. Their minutes pass quickly."""

from typing import NamedTuple

import pytest

from cluster.extensions.cron import LABEL
from cluster.seams import SECOND
from cluster.values.timestamps import parse_timestamp
from tests.support.cluster import Cluster, eventually
from tests.support.leader import leader
from tests.support.quick_timers import FACTOR

pytestmark = [pytest.mark.playground, pytest.mark.timeout(400)]

MINUTE = 60 * (SECOND // FACTOR)
NEXT_RUN = 90.0
"""Seconds within which a job that runs every minute has run once more."""


class Run(NamedTuple):
    number: int
    minute: int
    """In which its task was made, counted from the epoch."""


def test_each_minute_has_one_run_though_the_leader_dies_between_two(healthy: Cluster) -> None:
    old = leader(healthy, "host1")
    host = next(each for each in healthy.hosts if each != old)
    seen: dict[str, Run] = {}

    def completed(count: int) -> list[Run]:
        def enough() -> list[Run]:
            for task in healthy.tasks("nightly", host):
                if task["Status"]["State"] == "complete":
                    minute = parse_timestamp(task["CreatedAt"]) // MINUTE
                    seen[task["ID"]] = Run(task["JobIteration"].get("Index", 0), minute)
            return sorted(seen.values()) if len(seen) >= count else []

        return eventually(f"{count} runs", enough, 2 * NEXT_RUN)[:count]

    schedule = ("--mode", "replicated-job", "--label", f"{LABEL}=* * * * *")
    healthy.create("nightly", *schedule, "--constraint", f"node.hostname=={host}", "--", "date", host=host)
    created = parse_timestamp(healthy.inspect("service", "nightly", host)["CreatedAt"]) // MINUTE
    (first,) = completed(1)
    assert first.minute > created, "it waits for its time"
    healthy.docker("service", "update", "--detach", "--no-resolve-image", "--force", "nightly", host=host)
    completed(2)
    healthy.playground.kill(old)
    runs = completed(4)
    assert [run.number - first.number for run in runs] == [0, 1, 2, 3]
    assert [run.minute - first.minute for run in runs] == [0, 0, 1, 2], "the second was asked for"
    assert seen.keys() <= {task["ID"] for task in healthy.tasks("nightly", host)}, "all are kept to be seen"
