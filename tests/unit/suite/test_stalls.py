"""A step that computes for long is reported with its place; one that waits, or is paced, is not."""

import json
import subprocess
import sys

from tests.suite import stalls

PROGRAM = """
import asyncio, time
from cluster.system.turns import Pace
from cluster.telemetry.stalls import report_stalls

def compute(seconds):
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass

async def main():
    compute(0.2)
    await asyncio.create_task(serve())

async def serve():
    time.sleep(0.2)  # waiting takes no processor time
    async for _ in Pace().each(range(200)):
        compute(0.001)
    await asyncio.sleep(0)
    compute(0.3)

__name__ = "shoal.example"
report_stalls("shoald")
asyncio.run(main())
"""


def test_only_a_long_computation_in_one_step_is_reported():
    with stalls.reported() as reports:
        subprocess.run([sys.executable, "-c", PROGRAM], check=True)
        (stall,) = stalls.read(reports)
    assert (stall.program, len(stall.seconds)) == ("shoald", 1)
    assert stall.fails
    assert [stall._replace(seconds=(0.11,) * times).fails for times in (1, 2, 3)] == [False, False, True]
    assert "shoal.example:serve > shoal.example:compute" in str(stall)


def test_only_steps_during_steal_time_have_the_higher_limit(tmp_path):
    reports, stolen = tmp_path / "reports", 50.0
    watch = stalls.StealWatch(reports, lambda: stolen)
    intervals = [("before", 0.3, 0), ("during", 0.3, 2), ("very long", 1.1, 2), ("after", 0.3, 0.05)]
    for place, seconds, steal in intervals:
        with reports.open("a") as file:
            print(json.dumps({"program": "shoald", "seconds": seconds, "stack": [place]}), file=file)
        stolen += steal
        watch.end_interval()
    fails = {each.stack[0]: each.fails for each in stalls.read(reports, watch.contended)}
    assert fails == {"before": True, "during": False, "very long": True, "after": True}
