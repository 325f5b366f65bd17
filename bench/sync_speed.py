"""PostgreSQL on a sync volume takes turns with the same on DRBD set up by hand, and on a plain folder.

Usage: python -m bench.run --no-peer --bars sync_speed. Needs what `make test-machines` needs.
"""

import shlex
import statistics
import time
from collections.abc import Mapping, Sequence

from bench import drbd_by_hand
from bench.cluster import Options
from bench.machines import machines
from bench.report import Bar, spread
from bench.volume_loads import Round, database
from tests.machines.machine import Machine
from tests.machines.trio import Trio
from tests.support.cluster import eventually

RATIO_GOAL = 0.9
ROUNDS, TURN_SECONDS = 6, 7
SHOAL, BY_HAND, TUNNELLED, PLAIN = (
    "Shoal's sync volume",
    "DRBD by hand",
    "DRBD by hand over WireGuard",
    "a plain folder",
)
OTHERS = (BY_HAND, TUNNELLED, PLAIN)
LOAD = database(60 << 20, TURN_SECONDS)
_VOLUME_BYTES = 512 << 20
_PLACED = "docker service ps --format '{{.Node}}' db | head -n 1"
_WAIT_SECONDS = 180
_CALM_SECONDS = 5
"""A daemon that has just started gets this time to catch up with its node."""


class Databases:
    """Four servers run on the second of two machines; the first is the manager and has the other copies."""

    def __init__(self, cluster: Trio) -> None:
        self._cluster = cluster
        self._manager, self._writer = cluster.machines
        self._processes: dict[str, str] = {}
        self._daemons_run = True

    def start(self) -> None:
        """Make the volumes, start a server on each, and fill its tables."""
        writer, pair = self._writer, (self._writer, self._manager)
        image = " ".join((*(f"--env {each}" for each in LOAD.container["Env"]), LOAD.image.reference))
        options = f"volume-driver=shoal,volume-opt=replication=sync,volume-opt=size={_VOLUME_BYTES}"
        create = "docker service create --detach --no-resolve-image --name"
        self._manager.run("docker swarm update --dispatcher-heartbeat 30s")  # the load starves a machine
        # A constraint would bind both copies, so the manager is paused until the task has its node.
        self._manager.run(
            f"{create} db --replicas 0 --mount type=volume,source=db,target={LOAD.target},{options} {image}; "
            f"docker node update --availability pause {self._manager.name}; "
            "docker service scale --detach db=1"
        )
        eventually("the task is placed", lambda: self._manager.run(_PLACED) == writer.name, _WAIT_SECONDS, 1)
        self._manager.run(f"docker node update --availability active {self._manager.name}")
        task = eventually(
            "the task runs", lambda: writer.run("docker ps --quiet --filter name=db"), _WAIT_SECONDS, 2
        )
        folders = {
            BY_HAND: drbd_by_hand.volume(pair, [each.address for each in pair], 0, _VOLUME_BYTES),
            TUNNELLED: drbd_by_hand.volume(pair, drbd_by_hand.tunnel(pair), 1, _VOLUME_BYTES),
            PLAIN: "/srv/plain",
        }
        for kind in (SHOAL, *OTHERS):
            container = task
            if kind in folders:
                mount = f"--volume {folders[kind]}:{LOAD.target}"
                container = writer.run(f"docker run --detach --pull never {mount} {image}")
            self._processes[kind] = writer.run(f"docker inspect --format '{{{{.State.Pid}}}}' {container}")
            self._inside(kind, LOAD.fill)
        eventually("all copies are in sync", lambda: _mirrored(writer), _WAIT_SECONDS, 2)

    def turn(self, kind: str) -> float:
        """Return one server's transactions a second. Only Shoal's turn bears the cost of Shoal's daemons."""
        self._run_daemons(kind == SHOAL)
        assert _mirrored(self._writer), f"a copy was not in sync before the turn of {kind}"
        rate = Round.read(self._inside(kind, LOAD.work)).rate
        assert _mirrored(self._writer), f"a copy was not in sync after the turn of {kind}"
        self._inside(kind, LOAD.settle)
        return rate

    def _run_daemons(self, wanted: bool) -> None:
        if wanted == self._daemons_run:
            return
        if wanted:
            self._cluster.run("systemctl start shoald")
            self._cluster.wait_until_ready()
            time.sleep(_CALM_SECONDS)
        else:
            for machine in (self._manager, self._writer):  # the manager must not see its worker go
                machine.run("systemctl stop shoald")
        self._daemons_run = wanted

    def _inside(self, kind: str, script: str) -> str:
        """Run a script in a server's container, which needs no daemon in this way."""
        enter = f"nsenter --target {self._processes[kind]} --mount --pid --ipc --net"
        # The image has env only in /bin, which Debian 13 leaves out of its services' PATH.
        shell = "/bin/env PATH=/usr/local/bin:/usr/bin:/bin sh"
        return self._writer.run(f"{enter} {shell} -ec {shlex.quote(script)}")


def _mirrored(writer: Machine) -> bool:
    """Tell whether all three devices send each write to a peer that is up to date."""
    return writer.run("cat /proc/drbd").count("cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C") == 3


def measure(databases: Databases, rounds: int) -> dict[str, list[float]]:
    """Return the rates of each kind. Every other round goes backwards, so that a drift favours none."""
    kinds = (SHOAL, *OTHERS)
    rates: dict[str, list[float]] = {kind: [] for kind in kinds}
    for number in range(rounds):
        for kind in reversed(kinds) if number % 2 else kinds:
            rates[kind].append(databases.turn(kind))
        print(", ".join(f"{kind} {rates[kind][-1]:.0f}" for kind in kinds), flush=True)
    return rates


def judged(rates: Mapping[str, Sequence[float]]) -> Bar:
    """Return the bar. A ratio is that of two turns in one round."""
    bar = Bar(
        "Transactions on a sync volume",
        f"at least {RATIO_GOAL} of the transactions a second on DRBD set up by hand, over plain TCP",
        ("Storage", "Rounds", "Transactions a second", "Shoal's ratio to it"),
    )
    ratios = {
        kind: [ours / theirs for ours, theirs in zip(rates[SHOAL], rates[kind], strict=True)]
        for kind in OTHERS
    }
    for kind, values in rates.items():
        bar.rows.append(
            (kind, str(len(values)), spread(values), spread(ratios[kind]) if kind in ratios else "")
        )
    bar.check(statistics.median(ratios[BY_HAND]) >= RATIO_GOAL, f"{spread(ratios[BY_HAND])} of {BY_HAND}")
    bar.notes.append(
        f"{LOAD.about} A turn takes {TURN_SECONDS} s. The two machines are user-mode Linux with one "
        "core each. Shoal's daemons are stopped during the others' turns."
    )
    return bar


def run(options: Options) -> Bar:
    """Measure the bar on two new machines."""
    with machines(2, managers=1) as cluster:
        databases = Databases(cluster)
        databases.start()
        return judged(measure(databases, options.rounds(ROUNDS)))
