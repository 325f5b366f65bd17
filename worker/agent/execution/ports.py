"""A task's ports are watched in its network namespace: which of them listen.

The agent reads the kernel's sockets, so a network policy need not admit the node. `port_rules` says which
ports a new task waits for.
"""

import ipaddress
import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from cluster.errors import ShoalError
from cluster.extensions.readiness import MAX_PORTS, fixed_ports, ready_ports
from cluster.objects import Task
from cluster.objects.service import Served
from cluster.protocol.dataplane import NetworkRecord
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.states import TaskReason
from cluster.values.container_ids import container_id
from netplane.kernel import netns
from netplane.kernel.listening import Bound, tcp_listeners
from netplane.model import Sandbox
from netplane.plane import NetPlane
from worker.agent.execution.greetings import Answer, Container, database_ports, greet
from worker.agent.execution.port_rules import (
    LONG_TIMEOUT,
    PORT_TIMEOUT,
    Missing,
    PortRules,
    Sockets,
    is_observed,
    outer_ports_of,
)
from worker.agent.execution.servers import foreign_sockets, listens_below
from worker.agent.executor import Listening, Obstacle, ObstacleSink

log = logging.getLogger("shoal.agent")

T = TypeVar("T")
Listeners = Mapping[int, Collection[str]]
"""These local addresses listen on each port."""

WATCHED_FOR = 900 * SECOND
"""A task's first port, or a published one, is looked for so long after the start, unless `_sets_up_data`."""
_SHORTEST_PAUSE = 25 * MILLISECOND
_MAX_PAUSE = 60 * SECOND
_ANY = "0.0.0.0"
_LOCAL = {_ANY: "127.0.0.1", "::": "::1"}
_MAX_NAMED = 5


class Program(NamedTuple):
    """A task's container began at `started_at` with the process `pid`, and mounts volumes at `folders`.

    `args` and `env` include the image's defaults. `first_exec_seconds` is as in `socket_holders`; it is
    asked at each look, because a user may run a command at any time.
    """

    rules: PortRules
    started_at: int = 0
    pid: int = 0
    folders: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    first_exec_seconds: Callable[[], float] = lambda: 0

    @property
    def container(self) -> Container:
        """Return what the greeting of a database needs to know."""
        return Container(self.rules.task, self.pid, self.args, self.env, self.first_exec_seconds())


class _Look(NamedTuple):
    """This is what listened in a task's namespace at one moment."""

    bound: Sequence[Bound]
    listeners: Listeners
    sockets: Sockets


def accepts(addresses: Collection[str], entrances: Collection[str] = ()) -> bool:
    """Return whether listeners at these addresses get connections from outside the container. These arrive
    at one of the `entrances`, or without any at whichever address it has."""
    if entrances:
        return any(each == _ANY or each in entrances for each in addresses)
    return any(not ipaddress.ip_address(each).is_loopback for each in addresses)


def why_closed(port: int, listeners: Listeners) -> str:
    """Return why a port accepts no connection from outside."""
    if addresses := listeners.get(port):
        return f"port {port} listens only on {', '.join(sorted(addresses)[:_MAX_NAMED])}, not on {_ANY}"
    others = [str(each) for each in sorted(listeners) if accepts(listeners[each])][:_MAX_NAMED]
    return f"nothing listens on port {port}" + (
        f"; the task listens on {', '.join(others)}" if others else ""
    )


def _obstacle(rules: PortRules, missing: Missing, look: _Look, quiet: int) -> Obstacle:
    port = missing.port
    text = why_closed(port, look.listeners)
    if missing.limit is not None:
        return Obstacle(TaskReason.WARMING_UP, f"{text}; waiting up to {missing.limit // SECOND} s")
    if quiet >= PORT_TIMEOUT and not rules.is_stated and port not in outer_ports_of(rules.task):
        others = sorted(fixed_ports(look.sockets.open, rules.declared))[:_MAX_NAMED]
        if others and rules.task.expectation and rules.task.expectation.has_unchanged_proxy:
            text += ", but the proxy in front of it is unchanged"
        text += f"; if this is intended, give the service `x-shoal: {{ready: {{ports: {others or 'none'}}}}}`"
    on_loopback = port in look.listeners and not accepts(look.listeners[port])
    return Obstacle(TaskReason.NOT_LISTENING, text, loopback=(port,) if on_loopback else ())


def _not_accepting(rules: PortRules, look: _Look, tried: Collection[int], quiet: int) -> Obstacle | None:
    """Return an obstacle while a trial connection is queued. Servers such as gunicorn listen before they
    load the application, and accept only then. A port without a route may be meant to accept none."""
    for port in sorted({each.port for each in look.bound if each.waiting and each.port in tried}):
        text = f"port {port} listens, but its program accepts no connection yet"
        if port in rules.routed:
            return Obstacle(TaskReason.NOT_LISTENING, text)
        if quiet < PORT_TIMEOUT:
            return Obstacle(TaskReason.WARMING_UP, text)
    return None


def _sets_up_data(task: Task) -> bool:
    """Return whether a drain waits for the task's first port. That port is looked for without a limit."""
    return task.status.served is not None and bool(task.status.served.awaited_in_vain)


def _pause(waited: int) -> int:
    """Return the pause between two looks at a new task. It stays short while clients may be waiting."""
    return min(max(_SHORTEST_PAUSE, waited // 300), SECOND)


class TaskPorts:
    """This class watches the ports of this node's tasks."""

    def __init__(
        self,
        network: NetPlane,
        networks: Callable[[], Mapping[str, NetworkRecord]],
        clock: Clock,
        network_of: Callable[[str], str] = lambda _: "",
    ) -> None:
        """`network_of` returns `ContainerConfig.network_of` of the container with an id."""
        self._network, self._networks, self._clock = network, networks, clock
        self._network_of = network_of
        self._foreign: dict[str, set[int]] = {}
        self._last_opened: dict[str, int] = {}
        """By task id, when it was last seen to serve a further port."""

    async def before_start(self, task: Task) -> None:
        """Note the sockets that listen already in a shared network: they are others', such as those of the
        task that this one replaces."""
        if self._shares_network(task) and (ready_ports(task.service_labels) or is_observed(task)):
            self._foreign[task.id] = {each.inode for each in await self._inside(task, tcp_listeners) or ()}

    def _sandbox(self, task: Task) -> Sandbox | None:
        identifier = container_id(task.id)
        return self._network.sandboxes().get(self._network_of(identifier) or identifier)

    def _shares_network(self, task: Task) -> bool:
        """Return whether a task is in the host's network, or in that of another task."""
        sandbox = self._sandbox(task)
        return sandbox is not None and (sandbox.netns is None or sandbox.id != container_id(task.id))

    def forget(self, task: Task) -> None:
        """Drop what is known of a task."""
        self._foreign.pop(task.id, None)
        self._last_opened.pop(task.id, None)

    async def ready(self, program: Program, blocked: ObstacleSink) -> None:
        """Return once the task listens where it should, and takes clients there; until then say why not."""
        begun = last_opened = self._clock.monotonic()
        opened: set[int] = set()
        tried: set[int] = set()
        while True:
            look, now = await self._look(program), self._clock.monotonic()
            if look.sockets.open - opened and len(opened) < MAX_PORTS:
                opened, last_opened = opened | look.sockets.open, now
            tried &= look.sockets.open
            quiet, pause = now - last_opened, _pause(now - begun)
            missing = program.rules.missing(look.sockets)
            if missing is not None and (missing.limit is None or quiet < missing.limit):
                blocked(_obstacle(program.rules, missing, look, quiet))
            elif untried := await self._to_try(program, look) - tried:
                port = min(untried)
                answer = await self._greet(program, port, look)
                if answer is Answer.READY or quiet >= LONG_TIMEOUT:
                    tried.add(port)
                    continue
                why = "says that it is starting up" if answer is Answer.STARTING else "does not answer yet"
                blocked(Obstacle(TaskReason.WARMING_UP, f"the server at port {port} {why}"))
                pause = max(4 * pause, quiet // 16)  # the server logs each refusal
            elif obstacle := _not_accepting(program.rules, look, tried, quiet):
                blocked(obstacle)
            else:
                return blocked(None)
            await self._clock.sleep(pause)

    async def _to_try(self, program: Program, look: _Look) -> set[int]:
        """Return the ports of the rules, or else those that a database has opened without declaring them."""
        if (ports := program.rules.to_try(look.sockets)) or program.rules.is_stated:
            return ports
        undeclared = {each.inode: each.port for each in look.bound if each.port in look.sockets.open}
        if not undeclared:
            return set()
        return (
            await self._inside(program.rules.task, partial(database_ports, program.container, undeclared))
            or set()
        )

    async def _greet(self, program: Program, port: int, look: _Look) -> Answer:
        address = min(look.listeners[port])
        inodes = [each.inode for each in look.bound if (each.address, each.port) == (address, port)]
        connect = partial(greet, program.container, (_LOCAL.get(address, address), port), inodes)
        return await self._inside(program.rules.task, connect) or Answer.SILENT

    async def listening(self, program: Program) -> Listening:
        """Return the ports that accept connections now, or did by the task's status."""
        task = program.rules.task
        unseen = outer_ports_of(task).difference(task.status.listening)
        if not unseen and not is_observed(task):
            return Listening(task.status.listening)
        look = await self._look(program)
        loopback = (port for port in unseen & look.sockets.closed if not accepts(look.listeners[port]))
        return Listening(
            tuple(sorted((*task.status.listening, *(unseen & look.sockets.open)))),
            tuple(sorted(loopback)),
            await self._served(program, look) if is_observed(task) else None,
        )

    async def more_listening(self, program: Program) -> Listening | None:
        """Return `listening` once it has changed, looking ever more seldom; None if it will not."""
        task, status = program.rules.task, program.rules.task.status
        known = Listening(status.listening, status.loopback, status.served)
        while outer_ports_of(task).difference(status.listening) or self._still_starts(program, LONG_TIMEOUT):
            if (seen := await self.listening(program)) != known:
                return seen
            age = abs(self._clock.now() - program.started_at)
            if age > WATCHED_FOR and not _sets_up_data(task):
                break
            await self._clock.sleep(min(max(age // 8, SECOND // 2), _MAX_PAUSE))
        return None

    def _still_starts(self, program: Program, timeout: int) -> bool:
        """Return whether a port that opens now belongs to the task's start, so that successors await it."""
        task = program.rules.task
        if task.status.served is None or _sets_up_data(task):
            return is_observed(task)
        since = self._last_opened.get(task.id, program.started_at)
        return abs(self._clock.now() - since) < (timeout if task.status.served.ports else WATCHED_FOR)

    async def _served(self, program: Program, look: _Look) -> Served:
        """Return what the task has served so far, with the ports that its own program has opened since.

        An undeclared port that is closed again when a declared one opens was only for the set-up, as
        InfluxDB's 9999 is. It is dropped, so that successors do not wait for it.
        """
        task, declared = program.rules.task, program.rules.declared
        known = task.status.served or Served()
        further = {
            each.inode: each.port
            for each in look.bound
            if each.port in look.sockets.open
            and each.port not in known.ports
            and self._still_starts(program, LONG_TIMEOUT if each.port in declared else PORT_TIMEOUT)
        }
        foreign = None
        # An owner's clients also need the ports that its sidecars serve.
        if further and not (task.expectation and task.expectation.has_followers):
            of_others = partial(foreign_sockets, program.pid, further, program.first_exec_seconds())
            foreign = await self._inside(task, of_others)
        own = sorted({port for inode, port in further.items() if inode not in (foreign or ())})
        is_set_up = any(port in declared for port in own)
        kept = (port for port in known.ports if not is_set_up or port in (*declared, *look.sockets.open))
        ports = tuple(sorted((*kept, *own)[:MAX_PORTS]))
        if ports != known.ports:
            self._last_opened[task.id] = self._clock.now()
        return Served(
            ports=ports,
            declared=declared,
            in_volume=known.in_volume or look.sockets.in_volume,
            awaited_in_vain=0 if ports else program.rules.awaited_for_set_up(look.sockets),
            has_health_check=program.rules.has_health_check,
        )

    async def _look(self, program: Program) -> _Look:
        task = program.rules.task
        seen = await self._inside(task, lambda: (tcp_listeners(), listens_below(program.folders)))
        every, in_volume = seen or ([], False)
        bound = [each for each in every if each.inode not in self._foreign.get(task.id, ())]
        listeners: dict[int, set[str]] = {}
        for each in bound:
            listeners.setdefault(each.port, set()).add(each.address)
        outer, entrances = outer_ports_of(task), self._entrances(task)
        accepting = frozenset(
            port
            for port, addresses in listeners.items()
            if accepts(addresses, entrances if port in outer else ())
        )
        closed = frozenset(listeners) - accepting
        if self._network_of(container_id(task.id)):  # a sidecar's clients may all be in its own group
            accepting, closed = frozenset(listeners), frozenset()
        elif self._shares_network(task):
            closed &= outer  # services in the host's network do reach each other on loopback
        return _Look(bound, listeners, Sockets(accepting, closed, in_volume))

    async def _inside(self, task: Task, read: Callable[[], T]) -> T | None:
        if (sandbox := self._sandbox(task)) is None:
            return None
        try:
            return await (netns.inside(sandbox.netns, read) if sandbox.netns else netns.in_thread(read))
        except (ShoalError, OSError) as error:  # out of descriptors, say: the next look may succeed
            log.warning("a task's ports can't be read", extra={"task": task.id, "error": str(error)})
            return None

    def _ingress(self, task: Task) -> str:
        networks = self._networks()
        joined = (networks.get(each.network_id) for each in task.networks)
        return next((each.id for each in joined if each is not None and each.ingress), "")

    def _entrances(self, task: Task) -> list[str]:
        """Return the addresses to which published ports and HTTP routes may lead."""
        sandbox, ingress = self._network.sandboxes().get(container_id(task.id)), self._ingress(task)
        if sandbox is None:
            return []
        ways = [ingress] if ingress else [id for id, gateway in sandbox.gateways.items() if gateway]
        addresses = [address.partition("/")[0] for id in ways if (address := sandbox.addresses.get(id))]
        return [sandbox.name_address, *addresses] if sandbox.name_address else addresses
