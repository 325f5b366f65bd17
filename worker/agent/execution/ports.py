"""A task's ports are watched in its network namespace: which of them listen.

The agent reads the kernel's sockets and sends no request. So nothing reaches a server's log, and a network
policy need not admit the node.
"""

import ipaddress
import logging
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from cluster.errors import ShoalError
from cluster.extensions.readiness import outer_ports, ready_ports, routed_ports
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.spec import ServiceSpec
from cluster.states import TaskReason
from netplane.kernel import netns
from netplane.kernel.listening import tcp_listeners
from netplane.plane import NetPlane
from worker.agent.executor import Listening, Obstacle, ObstacleSink
from worker.model.task_ids import container_id

log = logging.getLogger("shoal.agent")

T = TypeVar("T")
Listeners = Mapping[int, Collection[str]]
"""These local addresses listen on each port."""

USUAL_START = SECOND
"""A task that listens within this time says nothing of its wait."""
WATCHED_FOR = 900 * SECOND
"""A published port that does not listen so long after the start is no longer looked for."""
_SHORTEST_PAUSE = 50 * MILLISECOND
_ANY = "0.0.0.0"
_MAX_NAMED = 5


def _outer_ports(task: Task) -> set[int]:
    return outer_ports(task.service_labels, task.endpoint.spec if task.endpoint else None)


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
    return f"nothing listens on port {port}" + (f"; it listens on {', '.join(others)}" if others else "")


def _knock(address: str, ports: Collection[int]) -> tuple[()]:
    for port in ports:
        socket.create_connection((address, port), timeout=1).close()
    return ()


def _pause(waited: int) -> int:
    return max(_SHORTEST_PAUSE, waited // 8)


class TaskPorts:
    """This class watches the ports of this node's tasks."""

    def __init__(
        self, network: NetPlane, networks: Callable[[], Mapping[str, NetworkRecord]], clock: Clock
    ) -> None:
        self._network, self._networks, self._clock = network, networks, clock
        self._foreign: dict[str, set[int]] = {}

    async def before_start(self, task: Task) -> None:
        """Note the sockets that listen already in the host's network: they are others', such as those of the
        task that this one replaces."""
        sandbox = self._network.sandboxes().get(container_id(task.id))
        if sandbox is not None and sandbox.netns is None and ready_ports(task.service_labels):
            self._foreign[task.id] = {each.inode for each in await netns.in_thread(tcp_listeners)}

    def forget(self, task: Task) -> None:
        """Drop what is known of a task."""
        self._foreign.pop(task.id, None)

    async def ready(self, task: Task, blocked: ObstacleSink) -> None:
        """Return once all the ports of `shoal.ready.ports` accept connections; until then say why not."""
        ports, begun = ready_ports(task.service_labels), self._clock.monotonic()
        while ports:
            accepting, listeners = await self._accepting(task, ports)
            closed = next((port for port in ports if port not in accepting), None)
            if closed is None:
                await self._accepted(task, blocked)
                return blocked(None)
            waited = self._clock.monotonic() - begun
            if waited >= USUAL_START:
                blocked(Obstacle(TaskReason.NOT_LISTENING, why_closed(closed, listeners)))
            await self._clock.sleep(min(_pause(waited), SECOND))

    async def _accepted(self, task: Task, blocked: ObstacleSink) -> None:
        """Return once each routed port has taken an empty connection. Servers such as gunicorn listen before
        they load the application, and accept only then."""
        routed = routed_ports(ServiceSpec(labels=dict(task.service_labels)))
        ports, begun = routed.intersection(ready_ports(task.service_labels)), self._clock.monotonic()
        if not ports or not (entrances := self._entrances(task)):
            return
        with suppress(ShoalError, OSError):  # what listens counts, as it does for other ports
            await self._inside(task, partial(_knock, entrances[0], ports))
            while late := [
                e for e in await self._inside(task, tcp_listeners) if e.port in ports and e.waiting
            ]:
                if (waited := self._clock.monotonic() - begun) >= USUAL_START:
                    text = f"port {late[0].port} listens, but its program accepts no connection yet"
                    blocked(Obstacle(TaskReason.NOT_LISTENING, text))
                await self._clock.sleep(min(_pause(waited), SECOND))

    async def listening(self, task: Task) -> Listening:
        """Return the published and routed ports that accept connections now, or did by the task's status."""
        missing = _outer_ports(task).difference(task.status.listening)
        accepting, listeners = await self._accepting(task, missing) if missing else (set(), {})
        loopback = (port for port in missing if port in listeners and not accepts(listeners[port]))
        return Listening(tuple(sorted((*task.status.listening, *accepting))), tuple(sorted(loopback)))

    async def more_listening(self, task: Task, started_at: int) -> Listening | None:
        """Return `listening` once it has changed, looking ever more seldom; None if it will not."""
        while _outer_ports(task).difference(task.status.listening):
            if (ports := await self.listening(task)) != (task.status.listening, task.status.loopback):
                return ports
            if (age := abs(self._clock.now() - started_at)) > WATCHED_FOR:
                break
            await self._clock.sleep(max(_pause(age), SECOND // 2))
        return None

    async def _accepting(self, task: Task, ports: Collection[int]) -> tuple[set[int], Listeners]:
        """Return those of the ports that accept connections, and all that listens."""
        listeners: dict[int, set[str]] = {}
        try:
            sockets = await self._inside(task, tcp_listeners)
        except (ShoalError, OSError) as error:  # out of descriptors, say: the next look may succeed
            log.warning("a task's ports can't be read", extra={"task": task.id, "error": str(error)})
            sockets = ()
        for each in sockets:
            if each.inode not in self._foreign.get(task.id, ()):
                listeners.setdefault(each.port, set()).add(each.address)
        outer, entrances = _outer_ports(task), self._entrances(task)
        accepting = {p for p in ports if accepts(listeners.get(p, ()), entrances if p in outer else ())}
        return accepting, listeners

    async def _inside(self, task: Task, read: Callable[[], Sequence[T]]) -> Sequence[T]:
        sandbox = self._network.sandboxes().get(container_id(task.id))
        if sandbox is None:
            return ()
        return await (netns.in_thread(read) if sandbox.netns is None else netns.inside(sandbox.netns, read))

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
