"""What the copies of a replicated volume cost its task, against a plain local volume in the same run.

Usage: python -m bench.volume_copies [--database 2g] [--files 200000] [--rounds 3] [--seconds 120]
[--every 1m] [--storage image]. Needs root, and some eight times the database's size on the disk.
"""

import argparse
import statistics
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.cluster import SHOAL, Json, Options, create, playground, running, until, wait_running
from bench.report import Bar, machine
from bench.volume_loads import Load, Round, database, files
from cluster.errors import ShoalError
from cluster.values.quantities import size
from cluster.values.timestamps import parse_timestamp
from shoal.tools.playground import processes
from shoal.tools.playground.playground import Playground

PAUSE_GOAL_SECONDS, RATIO_GOAL = 1.5, 0.85
SMALL_CHANGE_GOAL = 0.05
"""The share of the volume's bytes that a copy after no change, or a small one, may send."""
COPY_TIMEOUT_SECONDS = 1800.0
RECEIVER, OWNER = "host1", "host2"
PLAIN, REPLICATED = "plain", "replicated"
MIB = 1 << 20


@dataclass(frozen=True)
class Sizes:
    """How much is measured. A round has to be longer than `every`, to have a copy in it."""

    database: int = 2 << 30
    files: int = 200_000
    rounds: int = 3
    seconds: int = 120
    every: str = "1m"
    storage: str = "image"


QUICK = Sizes(database=60 * MIB, files=5000, rounds=1, seconds=12, every="5s")


class Pair:
    """Two services with one load on one host: one on a plain volume, one on a replicated one."""

    def __init__(self, place: Playground) -> None:
        self._place = place
        self._manager = place.engine(RECEIVER)

    def run(self, service: str, script: str) -> str:
        """Run a shell script in the service's container, and return its output. Raises ShoalError."""
        (task,), engine = running(self._manager, service), self._place.engine(OWNER)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        asked = {"Cmd": ["sh", "-ec", script], "Tty": True, "AttachStdout": True, "AttachStderr": True}
        id = engine.post(f"/containers/{container}/exec", asked)["Id"]
        with engine.stream("POST", f"/exec/{id}/start", body={"Tty": True}) as response:
            output = response.read().decode(errors="replace")
        until("the command has ended", lambda: not engine.get(f"/exec/{id}/json")["Running"])
        if engine.get(f"/exec/{id}/json")["ExitCode"]:
            raise ShoalError(f"in {service}: {output[-500:]}")
        return output

    def volume(self) -> Json:
        """Return what the manager knows of the replicated volume."""
        return dict(self._manager.get(f"/shoal/volumes/{REPLICATED}"))

    def copied_at(self) -> int:
        """Return the moment that the copy shows, in ns; 0 without one."""
        return max((parse_timestamp(each["Time"] or "") for each in self.volume()["Copies"]), default=0)

    def next_copy(self) -> tuple[int, float]:
        """Wait for the next copy; returns the moment that it shows, and the seconds from then until now."""
        last = self.copied_at()
        until("a copy is made", lambda: self.copied_at() > last, COPY_TIMEOUT_SECONDS)
        at = self.copied_at()
        return at, (time.time_ns() - at) / 1e9

    def catch_up(self) -> float:
        """Wait until the copy has all that is written by now; returns the seconds that its copies took."""
        now, at, total = time.time_ns(), 0, 0.0
        while at < now:
            at, seconds = self.next_copy()
            total += seconds
        return total

    def received(self) -> int:
        """Return the bytes that the copy's host has received so far."""
        pid = processes.inits(self._place.layout.directory)[RECEIVER]
        return int(Path(f"/proc/{pid}/root/sys/class/net/eth0/statistics/rx_bytes").read_text())


@contextmanager
def pair_for(load: Load, sizes: Sizes) -> Iterator[Pair]:
    """A new cluster with both services, their volumes filled and copied."""
    with playground(SHOAL, 2, 1, load.image.archive()) as place:
        manager, pair = place.engine(RECEIVER), Pair(place)

        def set_receiver(availability: str) -> None:
            node = manager.get(f"/nodes/{RECEIVER}")
            spec = node["Spec"] | {"Availability": availability}
            manager.post(f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])

        set_receiver("pause")  # a constraint would keep the copy off it, too
        driver = {"Name": "shoal", "Options": {"every": sizes.every, "storage": sizes.storage}}
        for name, options in ((PLAIN, {}), (REPLICATED, {"DriverConfig": driver})):
            mount = {"Type": "volume", "Source": name, "Target": load.target, "VolumeOptions": options}
            container = {"Image": load.image.reference, "Mounts": [mount], **load.container}
            create(manager, {"Name": name, "TaskTemplate": {"ContainerSpec": container}})
            wait_running(manager, name, 1)
            pair.run(name, load.fill)
        set_receiver("active")
        pair.catch_up()
        yield pair


def alternate(pair: Pair, load: Load, sizes: Sizes) -> tuple[dict[str, list[Round]], int]:
    """Run the load on each volume in turn; returns the rounds, and how many copies began amid them."""
    rounds: dict[str, list[Round]] = {PLAIN: [], REPLICATED: []}
    copies = set()
    for _ in range(sizes.rounds):
        rounds[PLAIN].append(Round.read(pair.run(PLAIN, load.work)))
        pair.run(PLAIN, load.settle)
        begun, seen = time.time_ns(), set()
        with ThreadPoolExecutor(1) as pool:
            work = pool.submit(pair.run, REPLICATED, load.work)
            while not work.done():
                seen.add(pair.copied_at())
                time.sleep(1)  # each copy is seen, and the manager is not kept busy
        ended = time.time_ns()
        rounds[REPLICATED].append(Round.read(work.result()))
        seen |= {pair.copied_at(), pair.next_copy()[0]}
        copies |= {at for at in seen if begun < at < ended}
        pair.run(REPLICATED, load.settle)
        pair.catch_up()  # so that no copy of this round burdens the next one on the plain volume
    return rounds, len(copies)


def cost(pair: Pair, change: str) -> tuple[float, int]:
    """Return the seconds and bytes that it takes to copy a change. Call it when a copy has just arrived."""
    before = pair.received()
    with ThreadPoolExecutor(1) as pool:
        changing, seconds = pool.submit(pair.run, REPLICATED, change), 0.0
        ended: list[int] = []
        changing.add_done_callback(lambda _: ended.append(time.time_ns()))
        while True:
            at, took = pair.next_copy()
            seconds += took
            if ended and at > ended[0]:
                changing.result()
                return seconds, pair.received() - before


def measure_load(bar: Bar, load: Load, sizes: Sizes) -> None:
    """Add a load's figures to the bar."""
    with pair_for(load, sizes) as pair:
        rounds, copies = alternate(pair, load, sizes)
        costs = {name: cost(pair, change) for name, change in load.changes.items()}
        whole = int(pair.run(REPLICATED, f"du -sk {load.target}").split()[0]) << 10
        storage = pair.volume()["Storage"]
    for name, each in rounds.items():
        rates = ", ".join(f"{one.rate:.0f}" for one in each)
        slowest = ", ".join(f"{one.slowest_seconds:.2f}" for one in each)
        bar.rows.append((load.name, f"{name} volume", f"{rates} a second", f"slowest: {slowest} s"))
    for name, (seconds, count) in costs.items():
        bar.rows.append((load.name, f"copy after {name}", f"{count / MIB:.2f} MiB", f"{seconds:.2f} s"))
    pause = max(one.slowest_seconds for one in rounds[REPLICATED])
    figure = f"{load.name}: the slowest transaction took {pause:.2f} s, amid {copies} copies"
    bar.check(copies > 0 and pause <= PAUSE_GOAL_SECONDS, figure)
    ratios = [ours.rate / plain.rate for plain, ours in zip(rounds[PLAIN], rounds[REPLICATED], strict=True)]
    ratio = statistics.median(ratios)
    figure = (
        f"{load.name}: {ratio:.2f} ({min(ratios):.2f}-{max(ratios):.2f}) of a plain volume's transactions"
    )
    bar.check(ratio >= RATIO_GOAL, figure)
    none, small, large = (count for _, count in costs.values())
    sent = ", ".join(f"{count / MIB:.2f}" for count in (none, small, large))
    figure = f"{load.name}: {sent} MiB of {whole / MIB:.0f} are sent after no, a small and a large change"
    bar.check(max(none, small) <= SMALL_CHANGE_GOAL * whole and small < large, figure)
    bar.notes.append(f"{load.name}: {load.about} The replicated volume's storage: {storage}.")


def measure(sizes: Sizes) -> Bar:
    """Measure."""
    bar = Bar(
        "Copies of replicated volumes",
        f"no transaction waits over {PAUSE_GOAL_SECONDS} s; at least {RATIO_GOAL} of a plain volume's "
        "transactions a second; a copy's cost follows what changed",
        ("load", "what", "amount", "time"),
    )
    for load in (database(sizes.database, sizes.seconds), files(sizes.files, sizes.seconds)):
        measure_load(bar, load, sizes)
        print(*(figure for _, figure in bar.verdicts[-3:]), sep="\n", file=sys.stderr)  # a run takes long
    bar.notes.append(
        f"{sizes.rounds} rounds of {sizes.seconds} s on each volume in turn, a copy every {sizes.every}. The "
        "host that receives the copies shares this machine's processors and disk. A copy's bytes are all "
        "that it received meanwhile; its seconds go from the moment that it shows until the manager lists it."
    )
    return bar


def run(options: Options) -> Bar:
    """Measure, for `bench.run`."""
    return measure(QUICK if options.quick else Sizes())


def main() -> int:
    """The command."""
    parser, usual = argparse.ArgumentParser(description=__doc__), Sizes()
    parser.add_argument("--database", type=size, default=usual.database, help="PostgreSQL's tables")
    parser.add_argument("--files", type=int, default=usual.files)
    parser.add_argument("--rounds", type=int, default=usual.rounds)
    parser.add_argument("--seconds", type=int, default=usual.seconds, help="of a round")
    parser.add_argument("--every", default=usual.every)
    parser.add_argument("--storage", choices=("image", "folder"), default=usual.storage)
    sizes = Sizes(**vars(parser.parse_args()))
    print(f"Machine: {machine()}.\n", flush=True)
    bar = measure(sizes)
    print(bar.markdown())
    return 0 if all(met for met, _ in bar.verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
