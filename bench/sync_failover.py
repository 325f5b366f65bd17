"""The host of a database on a sync volume loses its power: how long until the task runs elsewhere."""

import re
import time
from datetime import datetime

from bench.cluster import Options
from bench.machines import machines
from bench.report import Bar, listed, spread
from cluster.seams import SECOND
from tests.apps.stores import DB
from tests.machines.database import Database, Roles, soon
from tests.machines.machine import Machine

LOSSES = 3
GOAL = 15.0
SETTLE_SECONDS = 10.0
STAGES = ("node down", "take-over begun", "promotion begun", "mount begun", "task started", "first commit")
_LOGGED = ('msg="nodes are down"', "step=disconnect", "step=promote-alone", "step=mount")
"""The first four stages begin with these words in a daemon's log."""


def _seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


def _skew(machine: Machine) -> float:
    """Return by how many seconds at least a machine's clock is ahead of ours."""
    return max(float(machine.run("date +%s.%N")) - time.time() for _ in range(5))


def _logged(machine: Machine, since: float) -> list[tuple[float, str]]:
    """Return the lines that a machine's daemon has logged since then, with their times by our clock."""
    log, skew = machine.run("journalctl --boot --unit shoald --lines 300 --output cat"), _skew(machine)
    lines = ((_seconds(at) - skew, rest) for at, rest in re.findall(r"^time=(\S+) (.*)", log, re.MULTILINE))
    return [line for line in lines if line[0] >= since]


def _placed(database: Database, on_leader: bool) -> Roles:
    """Move the task to the managers' leader, or away from it."""
    while ((roles := database.settled()).primary is roles.leader) != on_leader:
        there = roles.leader if on_leader else roles.secondary
        database.trio.ask(f"shoal task move {database.volume()['TaskID']} {there.name}")
        soon("the task has moved", lambda: database.primary() is not roles.primary)
    return roles


def lose(database: Database, on_leader: bool) -> list[float]:
    """Return the seconds from the power cut to each of STAGES. Nothing asks the machines meanwhile."""
    roles = _placed(database, on_leader)
    time.sleep(SETTLE_SECONDS)
    database.await_writes()
    cut = time.time()
    roles.primary.cut_power()
    committed = database.await_writes().answered / SECOND
    log = sorted(line for each in (roles.secondary, roles.third) for line in _logged(each, cut))
    times = [next(at for at, line in log if words in line) for words in _LOGGED]
    container = f"$(docker ps --quiet --filter label=com.docker.swarm.service.name={DB.name})"
    started = roles.secondary.run(f"docker inspect --format '{{{{.State.StartedAt}}}}' {container}")
    times += [_seconds(started) - _skew(roles.secondary), committed]
    roles.primary.start()
    return [at - cut for at in times]


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "Sync volumes: failover",
        f"the volume is mounted and the task started elsewhere within {GOAL:.0f} s of a power cut",
        ("the host is", *STAGES),
    )
    with machines() as trio:
        database = Database(trio)
        database.deploy()
        with database.writing():
            for name, on_leader in (("a follower", False), ("the leader", True)):
                losses = [lose(database, on_leader) for _ in range(options.rounds(LOSSES))]
                stages = list(zip(*losses, strict=True))
                bar.rows.append((name, *(spread(each, "s") for each in stages)))
                started = stages[STAGES.index("task started")]
                bar.check(max(started) <= GOAL, f"{name}: {listed(started)} s")
        database.settled()
        lost, rows = database.lost(), database.ledger.entries(DB.name)
        bar.check(not lost, f"{len(lost)} of {len(rows)} acknowledged rows lost")
    bar.notes.append(
        "Three managers on user-mode Linux, where starting a program is slow. Each time is from the power "
        "cut; the commit includes PostgreSQL's recovery."
    )
    return bar
