"""PostgreSQL runs on a sync volume of three machines, and a client outside them keeps the ledger."""

import json
import re
import shlex
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, TypeVar

from tests.apps.ledger import Entry, Ledger, missing
from tests.apps.stores import DB, PSQL
from tests.apps.wire import PASSWORD, postgres_writer
from tests.machines.machine import CommandFailed, Machine
from tests.machines.trio import Trio
from tests.support.cluster import Json, eventually

T = TypeVar("T")

MIB = 1 << 20
SIZE = 256 * MIB
WAIT_SECONDS = 240.0
"""Anything may take this long, a boot included. It is less than `rebuild-after`."""
_DATA = "/var/lib/postgresql/data"
_SYNC = f"volume-driver=shoal,volume-opt=replication=sync,volume-opt=size={SIZE}"
_CREATE = f"""
printf %s {PASSWORD} | docker secret create password -
docker service create --detach --no-resolve-image --name {DB.name} --secret password \\
  --env POSTGRES_DB=shop --env POSTGRES_PASSWORD_FILE=/run/secrets/password \\
  --publish mode=host,published={DB.port},target={DB.port} \\
  --mount source={DB.name},target={_DATA},{_SYNC} postgres:17
"""
_WRITERS_A_MACHINE = 2
_PAUSE_SECONDS, _RETRY_SECONDS = 0.1, 0.3


class Roles(NamedTuple):
    """The machines have these parts in the volume. One of them is also the managers' leader."""

    primary: Machine
    secondary: Machine
    third: Machine
    leader: Machine


def soon(what: str, condition: Callable[[], T]) -> T:
    """Wait until the condition's value is true, and return it. A command that fails counts as "not yet"."""

    def attempt() -> T | None:
        with suppress(CommandFailed):
            return condition()
        return None

    found = eventually(what, attempt, WAIT_SECONDS, 2)
    assert found is not None
    return found


class Database:
    """This class deploys the database, asks about it, and holds its rows against the ledger."""

    def __init__(self, trio: Trio) -> None:
        self.trio = trio
        self.ledger = Ledger()

    def deploy(self) -> None:
        """Create the service and its table, and wait until both copies are in sync."""
        self.trio.ask(_CREATE)
        soon("the table is made", lambda: self.sql("CREATE TABLE orders (number bigint PRIMARY KEY)"))
        # The image appends to the configuration without syncing it, and a power cut could leave zeros there.
        self.settled().primary.run("sync")

    # --- what the cluster says ----------------------------------------------------------------------------

    def get(self, path: str) -> Any:
        """Return the API's answer. Raises CommandFailed."""
        curl = "curl --silent --fail --max-time 20 --unix-socket /var/run/docker.sock"
        return json.loads(self.trio.ask(f"{curl} {shlex.quote(f'http://localhost{path}')}"))

    def volume(self) -> Json:
        """Return what `shoal volume inspect` prints. Raises CommandFailed."""
        found: Json = self.get(f"/shoal/volumes/{DB.name}")
        return found

    def primary(self) -> Machine:
        """Return the machine that the managers let write. Raises CommandFailed."""
        return self.trio.named(self.volume()["Node"])

    def settled(self) -> Roles:
        """Wait until all nodes are ready, the copies are in sync and the primary's database answers."""

        def roles() -> Roles | None:
            nodes, volume = self.get("/nodes"), self.volume()
            leaders = [node for node in nodes if node["ManagerStatus"].get("Leader")]
            ready = all(node["Status"]["State"] == "ready" for node in nodes)
            if not (ready and leaders and volume["Sync"]["State"] == "in sync"):
                return None
            pair = self.trio.named(volume["Node"]), self.trio.named(volume["Sync"]["Secondary"])
            if "cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate" not in drbd(pair[0]):
                return None
            self.inside(pair[0], *PSQL, "SELECT 1")
            (third,) = (each for each in self.trio.machines if each not in pair)
            return Roles(*pair, third, self.trio.named(leaders[0]["Description"]["Hostname"]))

        return soon("the cluster is whole, and the copies are in sync", roles)

    def differences(self) -> int:
        """Have the copies compared, and return in how many bytes they differ."""
        before = self.volume()["Sync"]["Verification"]
        self.trio.ask(f"shoal volume verify {DB.name}")

        def ended() -> Json:
            last = self.volume()["Sync"]["Verification"]
            return last if last and last != before and last["EndedAt"] else {}

        result = soon("the copies are compared", ended)
        assert not result["Error"], result
        return int(result["Different"])

    # --- inside the container -----------------------------------------------------------------------------

    def inside(self, machine: Machine, *command: str) -> str:
        """Run a command in the database's container on a machine. Raises CommandFailed."""
        container = f"$(docker ps --quiet --filter label=com.docker.swarm.service.name={DB.name})"
        return machine.run(f'docker exec "{container}" {shlex.join(command)}', WAIT_SECONDS)

    def sql(self, statement: str) -> str:
        """Return what a statement prints. Raises CommandFailed."""
        return self.inside(self.primary(), *PSQL, statement)

    def write_ballast(self, machine: Machine, size: int) -> None:
        """Overwrite a file beside the database with so many random bytes, and sync it."""
        sizes = f"bs={MIB}", f"count={size // MIB}"
        self.inside(machine, "dd", "if=/dev/urandom", f"of={_DATA}/ballast", *sizes, "conv=notrunc,fsync")

    # --- the ledger ---------------------------------------------------------------------------------------

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Write rows at the port of every machine for as long as the block runs, so that a database that
        goes on unseen by the managers is found too."""
        stop = threading.Event()

        def write_to(machine: Machine) -> None:
            while not stop.is_set():
                with suppress(OSError), postgres_writer(machine.address, DB.port, patient=True) as write:
                    while not stop.wait(_PAUSE_SECONDS):
                        number, sent = next(self.ledger.numbers), time.time_ns()
                        instance = write(number)
                        self.ledger.add(Entry(DB.name, number, instance, machine.name, sent, time.time_ns()))
                stop.wait(_RETRY_SECONDS)

        machines = list(self.trio.machines) * _WRITERS_A_MACHINE
        threads = [threading.Thread(target=write_to, args=(each,)) for each in machines]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def await_writes(self, count: int = 5) -> Entry:
        """Wait until so many rows that are sent from now on are acknowledged, and return the first."""
        since = time.time_ns()

        def acknowledged() -> list[Entry]:
            found = self.ledger.entries(DB.name, since)
            return found if len(found) >= count else []

        return eventually("rows are acknowledged", acknowledged, WAIT_SECONDS, 0.2)[0]

    def lost(self, since: int = 0) -> list[Entry]:
        """Return the acknowledged rows that the database lacks, of those sent from that time (ns) on."""
        entries = self.ledger.entries(DB.name, since)  # first: more are added while the table is read
        assert entries, "no row was acknowledged"
        query = f"SELECT number FROM orders WHERE number >= {min(each.number for each in entries)}"
        rows = soon("the rows are read", lambda: self.sql(query) or " ")
        return missing(entries, set(map(int, rows.split())))


def drbd(machine: Machine) -> str:
    """Return the state and the counters of a machine's DRBD device."""
    return machine.run("cat /proc/drbd")


def counter(machine: Machine, name: str) -> int:
    """Return one of DRBD's counters in bytes, such as `nr`, what the network has brought."""
    return int(re.findall(rf"\b{name}:(\d+)", drbd(machine))[0]) * 1024
