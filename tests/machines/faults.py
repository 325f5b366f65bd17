"""Draws faults for a sync volume from a seed, and causes them on three machines."""

import random
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from cluster.defaults import CLUSTER_PORT
from tests.machines.database import MIB, WAIT_SECONDS, Database, Roles, drbd
from tests.machines.group import Group
from tests.machines.machine import CommandFailed, Machine

TUNNEL_PORT = 4786
_P, _S, _T = "primary", "secondary", "third"
_AROUND_THE_PRIMARY = ((_P, _S), (_P, _T), (_S, _P), (_T, _P))
_FILLER = "/var/lib/filler"
_FILL = f"""
touch {_FILLER}
for size in 1G 64M 1M 4K; do
  while fallocate --offset "$(stat --format %s {_FILLER})" --length $size {_FILLER}; do :; done
done 2>/dev/null
"""
_BALLAST = 64 * MIB
_NOTICED_SECONDS = 5.0
"""By now a fault has stopped the writes that it is going to stop."""


class Kind(NamedTuple):
    """A kind of fault names by role who loses power, whose packets to whom are dropped, and whose disk fills.

    With a full disk the tunnel fails too, so that the node has something to store.
    """

    power: tuple[str, ...] = ()
    blocks: tuple[tuple[str, str], ...] = ()
    port: int = 0
    """Only the packets for this port are dropped; 0: all."""
    full: str = ""


KINDS = {
    "power of the primary": Kind(power=(_P,)),
    "power of the secondary": Kind(power=(_S,)),
    "power of both": Kind(power=(_P, _S)),
    "primary to secondary blocked": Kind(blocks=((_P, _S),)),
    "secondary to primary blocked": Kind(blocks=((_S, _P),)),
    "copies parted": Kind(blocks=((_P, _S), (_S, _P))),
    "primary unheard": Kind(blocks=((_P, _S), (_P, _T))),
    "primary deaf": Kind(blocks=((_S, _P), (_T, _P))),
    "primary isolated": Kind(blocks=_AROUND_THE_PRIMARY),
    "primary parted from the managers only": Kind(blocks=_AROUND_THE_PRIMARY, port=CLUSTER_PORT),
    "secondary unheard": Kind(blocks=((_S, _P), (_S, _T))),
    "secondary deaf": Kind(blocks=((_P, _S), (_T, _S))),
    "secondary isolated": Kind(blocks=((_S, _P), (_S, _T), (_P, _S), (_T, _S))),
    "full disk of the primary": Kind(full=_P),
    "full disk of the secondary": Kind(full=_S),
}


class Fault(NamedTuple):
    """A fault is one of KINDS with its circumstances."""

    kind: str
    seconds: float
    """It lasts at least this long."""
    outlasted: bool
    """It also lasts until rows are acknowledged again, if the volume's promise says that they will be."""
    leader: bool
    """The managers' leader loses its power at the same moment."""
    resync: bool
    """It strikes while the secondary is being brought up to date."""
    primary_first: bool
    """The primary gets its power back before the other machines, or else after them."""

    def __str__(self) -> str:
        return self.kind + " and the leader's power" * self.leader + " during a resync" * self.resync


def draw(seed: str, count: int) -> list[Fault]:
    """Return so many faults. Each kind comes once before any comes again; a quarter take the leader with
    them, a fifth strike during a resync, and a third are brief, so that they end amid the reaction."""
    rng = random.Random(seed)
    kinds: list[str] = []
    while len(kinds) < count:
        kinds += rng.sample(list(KINDS), len(KINDS))
    leader, resync, brief = (set(rng.sample(range(count), count // share)) for share in (4, 5, 3))
    return [
        Fault(kind, rng.uniform(1, 12), n not in brief, n in leader, n in resync, rng.random() < 0.5)
        for n, kind in enumerate(kinds[:count])
    ]


def cause(database: Database, roles: Roles, fault: Fault) -> None:
    """Cause a fault, and end it. Raises AssertionError if the database stops where it should go on."""
    trio, kind = database.trio, KINDS[fault.kind]
    of: dict[str, Machine] = roles._asdict()
    cut = {of[each] for each in kind.power} | ({roles.leader} if fault.leader else set())
    if fault.resync:
        _begin_resync(database, roles)
    with _full_disk(database, roles, of.get(kind.full)):
        if cut:
            Group(*cut).each(Machine.cut_power)
        for sender, receiver in kind.blocks:
            trio.block(of[sender], of[receiver], kind.port)
        time.sleep(fault.seconds)
        if fault.outlasted and _survivable(fault, roles, cut):
            time.sleep(max(0, _NOTICED_SECONDS - fault.seconds))
            database.await_writes()
        trio.heal()
        for machine in sorted(
            cut, key=lambda each: ((each is roles.primary) != fault.primary_first, each.name)
        ):
            machine.start()
            time.sleep(fault.seconds if len(cut) > 1 else 0)


def _survivable(fault: Fault, roles: Roles, cut: set[Machine]) -> bool:
    """Tell whether two sound machines are left, one of them with all rows."""
    kind = KINDS[fault.kind]
    of: dict[str, Machine] = roles._asdict()
    suspects = [{of[role] for role in pair} for pair in kind.blocks] + [{each} for each in cut]
    if kind.full:
        suspects.append({of[kind.full]})
    culprits = set.intersection(*suspects)
    return bool(culprits) and not (roles.primary in culprits and (fault.resync or (kind.full and cut)))


def _block_tunnel(database: Database, roles: Roles) -> None:
    database.trio.block(roles.primary, roles.secondary, TUNNEL_PORT)


def _begin_resync(database: Database, roles: Roles) -> None:
    _block_tunnel(database, roles)
    database.write_ballast(roles.primary, _BALLAST)
    database.trio.heal()
    deadline = time.monotonic() + WAIT_SECONDS
    while "cs:SyncSource" not in drbd(roles.primary):
        assert time.monotonic() < deadline, "no resync was seen"
        time.sleep(0.2)


@contextmanager
def _full_disk(database: Database, roles: Roles, machine: Machine | None) -> Iterator[None]:
    if machine is None:
        yield
        return
    machine.run(_FILL)
    with suppress(CommandFailed):  # a slow machine misses heartbeats now, and the task is failed over
        database.write_ballast(roles.primary, _BALLAST // 8)
    _block_tunnel(database, roles)
    yield
    machine.run(f"rm -f {_FILLER}")
