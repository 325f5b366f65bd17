"""The shop on a playground: deploying it, asking about it, and holding its stores against the ledger."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

from cluster.seams import SECOND
from cluster.values.quantities import duration
from tests.apps.client import WEB, WEB_PORT
from tests.apps.images import EXAMPLE, SHOP
from tests.apps.ledger import Entry, Ledger, missing, overlaps
from tests.apps.stores import DB, STACK, STORES, Store
from tests.apps.wire import PASSWORD
from tests.support.cluster import Cluster, CommandFailed, Json, eventually

T = TypeVar("T")

COMPOSE_FILE = EXAMPLE / "compose.yml"
TIMEOUT_SECONDS = 150.0
"""For anything, on a busy machine. Less than the default failover delay, so that a wait for that fails."""
PAUSE_SECONDS = 0.3


def soon(what: str, condition: Callable[[], T]) -> T:
    """`eventually`, with the patience that databases need."""
    return eventually(what, condition, TIMEOUT_SECONDS, PAUSE_SECONDS)


class Shop:
    """The stack of `examples/shop`. `changes` are merged into it, as a second Compose file."""

    def __init__(self, cluster: Cluster, changes: Json) -> None:
        self.cluster = cluster
        self.playground = cluster.playground
        self.ledger = Ledger()
        self.changes = changes
        self.manager = "host1"
        """The host that is asked."""

    # --- commands -----------------------------------------------------------------------------------------

    def start_shoal(self, *words: str, **variables: str) -> "subprocess.Popen[bytes]":
        """Start the `shoal` command with pipes."""
        host = {"DOCKER_HOST": self.playground.host(self.manager).docker_host}
        return subprocess.Popen(
            [Path(sys.executable).with_name("shoal"), *words],
            env=os.environ | host | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def shoal_bytes(self, *words: str, stdin: bytes = b"", **variables: str) -> bytes:
        """Run the `shoal` command, and return its output. Raises CommandFailed."""
        with self.start_shoal(*words, **variables) as process:
            try:
                out, errors = process.communicate(stdin, TIMEOUT_SECONDS)
            finally:
                process.kill()
        if process.returncode:
            raise CommandFailed(f"shoal {' '.join(words)}: {(errors + out[-9000:]).decode(errors='replace')}")
        return out

    def shoal(self, *words: str) -> str:
        """Run the `shoal` command, and return its text. Raises CommandFailed."""
        return self.shoal_bytes(*words).decode()

    def docker(self, *words: str) -> str:
        """Run the docker command. Raises CommandFailed."""
        return self.cluster.docker(*words, host=self.manager)

    def run_in(self, store: Store, *command: str) -> str:
        """`docker exec` in the store's container. Raises CommandFailed."""
        task = self.task(store)
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        host = self.cluster.host_of(task, self.manager)
        return self.cluster.docker("exec", container, *command, host=host, timeout=TIMEOUT_SECONDS)

    # --- deploying ----------------------------------------------------------------------------------------

    def deploy(self, **variables: str) -> None:
        """Deploy and wait. For the client, `web` gets a port in place of its route, and the stores
        get ports on their own host. Their failover delay is Shoal's default."""
        services: Json = {
            store.name: {
                "ports": [{"target": store.port, "published": store.port, "mode": "host"}],
                "x-shoal": {"failover.after": None},
            }
            for store in STORES
        }
        no_route = {"http": dict.fromkeys(("host", "port", "tls"))}
        safe = {"update_config": {"order": "start-first", "failure_action": "rollback"}}
        services[WEB] = {"ports": [f"{WEB_PORT}:8000"], "deploy": safe, "x-shoal": no_route}
        for name in (WEB, "migrate", "reviews"):  # loaded on each host, in place of a build on each cluster
            services.setdefault(name, {})["image"] = SHOP.name
        direct = {"services": services, "secrets": {"db_password": {"content": PASSWORD}}}
        files = ["-c", str(COMPOSE_FILE)]
        for name, content in {"direct": direct, "changes": self.changes}.items():
            if content:
                path = self.playground.layout.directory.with_name(f"{name}.yml")
                path.write_text(json.dumps(content))
                files += ["-c", str(path)]
        options = ("--wait", "--resolve-image=never", f"--timeout={TIMEOUT_SECONDS / 2}")
        self.shoal_bytes("stack", "deploy", *options, *files, STACK, **variables)

    def scale(self, replicas: int, stores: Sequence[Store] = STORES) -> None:
        """Scale the stores to 1, or to 0; in that case wait for their end."""
        self.docker("service", "scale", "--detach", *(f"{store.full_name}={replicas}" for store in stores))

        def ended() -> bool:
            tasks = [task for store in stores for task in self.cluster.tasks(store.full_name, self.manager)]
            return all(
                task["Status"]["State"] in ("shutdown", "failed", "complete", "rejected") for task in tasks
            )

        if not replicas:
            soon("the stores have ended", ended)

    def set_availability(self, availability: str, *hosts: str) -> None:
        """`docker node update --availability`."""
        for host in hosts:
            self.docker("node", "update", "--availability", availability, host)

    def others(self, *hosts: str) -> list[str]:
        """Return all hosts but these."""
        return [each for each in self.cluster.hosts if each not in hosts]

    def gather(self) -> str:
        """Bring all stores to PostgreSQL's host, so that one event hits them all; returns that host."""
        host = self.host(DB)
        for store in STORES:
            if self.host(store) != host:
                self.shoal("task", "move", self.task(store)["ID"], host)
        soon(f"all stores run on {host}", lambda: all(self.host(store) == host for store in STORES))
        return host

    # --- what the cluster says ----------------------------------------------------------------------------

    def managers(self) -> list[str]:
        """Return the managers' hosts."""
        nodes = soon("the nodes are listed", lambda: self.cluster.nodes(self.manager))
        return [name for name, node in nodes.items() if "ManagerStatus" in node]

    def task(self, store: Store) -> Json:
        """Wait until the store has a running task, and return it."""
        return soon(
            f"{store.name} runs", lambda: self.cluster.tasks_in(store.full_name, "running", self.manager)
        )[0]

    def host(self, store: Store) -> str:
        """Wait until the store runs, and return where."""
        return soon("the nodes are listed", lambda: self.cluster.host_of(self.task(store), self.manager))

    def volume(self, store: Store) -> Json:
        """Return what `shoal volume inspect` prints."""

        def ask() -> Json | None:
            status, found = self.cluster.curl(self.manager, "GET", f"/shoal/volumes/{store.full_name}")
            assert status != 404, found
            return found if status == 200 else None

        return soon("a manager tells of the volume", ask) or {}

    def copies(self, store: Store) -> dict[str, int]:
        """Return the age of each copy in seconds, by host, as `docker volume inspect` tells."""
        status = self.cluster.client(self.manager).api.inspect_volume(store.full_name).get("Status") or {}
        return {
            key.removeprefix("copy on "): duration(age.removesuffix(" old").replace(" ", "")) // SECOND
            for key, age in status.items()
            if key.startswith("copy on ") and age.endswith(" old")
        }

    def await_copies(self, since: int = 0, stores: Sequence[Store] = STORES) -> None:
        """Wait until each store has a copy that is newer than that time (ns)."""

        def copied(store: Store) -> bool:
            now = time.time_ns()
            return any(now - (age + 1) * SECOND > since for age in self.copies(store).values())

        for store in stores:
            soon(f"{store.name} has a new copy", partial(copied, store))

    # --- the ledger ---------------------------------------------------------------------------------------

    def await_writes(self, *routes: str, stores: Sequence[Store] = STORES, count: int = 5) -> None:
        """Wait until each store has acknowledged so many more writes, sent directly to one of these hosts
        (by default any) or through the application, `web`."""
        since, wanted = time.time_ns(), routes or self.cluster.hosts

        def behind() -> list[str]:
            return [
                store.name
                for store in stores
                if sum(each.route in wanted for each in self.ledger.entries(store.name, since)) < count
            ]

        try:
            soon("writes", lambda: not behind())
        except AssertionError:
            tasks = self.cluster.attempt("stack", "ps", "--no-trunc", STACK, host=self.manager)
            raise AssertionError(
                f"{behind()} acknowledge no writes by {wanted}\n{tasks.stdout}{tasks.stderr}"
            ) from None

    def instances(self, since: int) -> dict[str, int]:
        """Return how many instances of each store have acknowledged writes since that time (ns)."""
        return {
            store.name: len({each.instance for each in self.ledger.entries(store.name, since)})
            for store in STORES
        }

    def stored(self, store: Store) -> set[int]:
        """Return the numbers in the store, once it is found undamaged."""
        self.run_in(store, *store.check)
        return set(map(int, self.run_in(store, *store.read).split()))

    def lost(self, store: Store) -> list[Entry]:
        """Return the acknowledged writes that the store does not have."""
        entries = self.ledger.entries(store.name)  # first: more are added while the store is read
        assert entries, f"{store.name} has acknowledged nothing"
        return missing(entries, self.stored(store))

    def two_writers(self) -> list[str]:
        """Describe each time that two instances of a store acknowledged writes at once."""
        return [
            f"two of {store.name} acknowledged writes at once: {pair}"
            for store in STORES
            for pair in overlaps(self.ledger.entries(store.name))
        ]

    def verify(self) -> None:
        """The shop takes writes again, has every one that was acknowledged, and never had two writers."""
        self.await_writes()
        faults = [_loss(store, lost) for store in STORES if (lost := self.lost(store))] + self.two_writers()
        assert not faults, "\n".join(faults)
        self.await_writes(WEB, count=1)


def _loss(store: Store, lost: Iterable[Entry]) -> str:
    times = [entry.answered for entry in lost]
    span = (max(times) - min(times)) / SECOND
    return f"{store.name} has lost {len(times)} acknowledged writes of {span:.0f} s"
