"""A withdrawn task answers its requests in flight before it gets its stop signal.

The agent sees only the kernel's counters of each connection, in which a slow request looks much like a
blocking read of a queue. While other tasks serve, waiting costs nothing, so every doubtful connection counts.
While none does, new clients wait too, so only clear cases count, and for a shorter time.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import NamedTuple

from cluster.api.deployments import SAFE
from cluster.errors import ShoalError
from cluster.extensions.readiness import outer_ports, published_targets
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.spec import ServiceSpec
from cluster.values.container_ids import container_id
from cluster.values.quantities import duration_text
from cluster.values.stack_label import DEFAULTS
from netplane.kernel import netns
from netplane.kernel.listening import tcp_listeners
from netplane.kernel.netlink.tcp_diag import Connection, connections
from netplane.networks.records import bare
from netplane.plane import NetPlane

log = logging.getLogger("shoal.agent")

LAST_TASK_DRAINS_WITHIN = 20 * SECOND
"""While no other task serves, the stop signal waits at most so long, whatever the grace period."""
_LONG_POLL = 30 * SECOND
"""A connection that has been silent for so long waits for an event, and not for an answer."""
_PAUSE_IN_ANSWER = 3 * SECOND
_QUICK_ANSWER = 500 * MILLISECOND
_BULK_BYTES = 4096
_CONTINUE_BYTES = len(b"HTTP/1.1 100 Continue\r\n\r\n")
_MIN_POLL, _MAX_POLL = 20 * MILLISECOND, 200 * MILLISECOND


def may_be_in_flight(connection: Connection, waited: int) -> bool:
    """Return whether a connection may be in the middle of a request, `waited` ns into the drain."""
    if connection.queued:
        return True
    if _client_spoke_last(connection):
        return connection.since_received < _LONG_POLL + waited
    # The longer an answer has gone on, as a stream of events does, the longer it may pause.
    answered_for = connection.since_received - connection.since_sent
    longest_pause = min(_PAUSE_IN_ANSWER + answered_for, _LONG_POLL)
    return connection.since_received > waited and connection.since_sent < longest_pause


def is_in_flight(connection: Connection, waited: int, limit: int) -> bool:
    """Return whether a connection is worth keeping new clients waiting, `waited` ns into the drain.

    A connection's first request is until it is `limit` ns old, and so is a large transfer. Connections that
    were answered before, such as those of pools, queues and websockets, get only a moment.
    """
    if connection.bytes_received and (not connection.has_sent or connection.bytes_sent == _CONTINUE_BYTES):
        return connection.since_received < limit
    flows_one_way = max(connection.since_received, connection.since_sent) > waited
    if connection.queued >= _BULK_BYTES and flows_one_way:
        return True
    unanswered = bool(connection.queued) or _client_spoke_last(connection)
    return unanswered and max(waited, connection.since_received) < _QUICK_ANSWER


def is_further_request(connection: Connection, waited: int, limit: int, *, proxied: bool) -> bool:
    """Return whether a kept connection from outside has a request that has had no answer during the drain.

    The kernel's times are too coarse to order an answer and a request that follows at once. The proxy closes
    its idle connections to a withdrawn task, so on a `proxied` connection such a tie counts as a request.
    """
    is_tie = connection.since_received == connection.since_sent
    unanswered = _client_spoke_last(connection) or (proxied and is_tie)
    began_in_time = connection.since_sent + _QUICK_ANSWER > waited
    return connection.has_sent and unanswered and began_in_time and connection.since_received < limit


def is_unanswered(connection: Connection) -> bool:
    """Return whether a client has clearly been waiting for an answer, or for the rest of a large one."""
    if connection.queued >= _BULK_BYTES:
        return True
    waiting_for = connection.since_received if connection.has_sent else connection.since_sent
    return bool(connection.bytes_received) and _client_spoke_last(connection) and waiting_for > _QUICK_ANSWER


def cut_requests_text(count: int, grace: int) -> str:
    """Return the error of a task that was stopped with so many requests open; "" for none."""
    if not count:
        return ""
    return (
        f"stopped with {count} request{'s' * (count > 1)} open: if requests need more time, "
        f"raise stop_grace_period (it was {duration_text(grace)})"
    )


def _client_spoke_last(connection: Connection) -> bool:
    return not connection.has_sent or connection.since_received < connection.since_sent


def _is_safe(task: Task) -> bool:
    return task.service_labels.get(DEFAULTS) == SAFE


def _accepted(addresses: Collection[str], ports: Collection[int] | None) -> list[Connection]:
    """Return the namespace's connections at these addresses and ports; None: at any port that listens."""
    if ports is None:
        ports = {listener.port for listener in tcp_listeners()}
    return [each for address in addresses for each in connections(address) if each.port in ports]


class _Clients(NamedTuple):
    """A task has these connections. Those `from_outside` came by a route or the routing mesh."""

    accepted: list[Connection]
    from_outside: list[Connection]

    @property
    def open_requests(self) -> int:
        """Inside the cluster only a connection's first request counts: others may be a queue's reads."""
        outside = set(self.from_outside)
        return sum(is_unanswered(each) for each in self.accepted if each in outside or not each.has_sent)


class Drainer:
    """This class waits for the requests in flight of this node's tasks."""

    def __init__(
        self, network: NetPlane, networks: Callable[[], Mapping[str, NetworkRecord]], clock: Clock
    ) -> None:
        self._network, self._networks, self._clock = network, networks, clock

    async def drain(self, task: Task, grace: int) -> None:
        """Wait at most `grace` ns until a withdrawn task has answered its requests.

        Outside a safe stack only published and routed ports count, and the last task does not wait: its
        clients are refused meanwhile.
        """
        endpoint = task.endpoint.spec if task.endpoint else None
        published = published_targets(ServiceSpec(endpoint_spec=endpoint))
        limit_alone = min(grace, LAST_TASK_DRAINS_WITHIN) if _is_safe(task) else 0
        begun = self._clock.monotonic()
        while True:
            waited, others_serve = self._clock.monotonic() - begun, self._others_serve(task)
            if waited >= (grace if others_serve else limit_alone):
                return
            accepted, from_outside = await self._clients(task)
            if others_serve:
                busy = any(may_be_in_flight(each, waited) for each in accepted)
            else:
                busy = any(is_in_flight(each, waited, limit_alone) for each in accepted) or any(
                    is_further_request(each, waited, limit_alone, proxied=each.port not in published)
                    for each in from_outside
                )
            if not busy:
                return
            await self._clock.sleep(min(max(_MIN_POLL, waited // 8), _MAX_POLL))

    async def stop_and_count(self, task: Task, stop: Callable[[], Awaitable[None]], grace: int) -> int:
        """Run `stop`, which kills a task after `grace` ns, and return how many requests that has cut.

        Connections end with the program, so they are counted before the signal and before the kill. A program
        that exits in between has taken its time, and is trusted to have answered. Only safe stacks count.
        """
        if not _is_safe(task):
            await stop()
            return 0
        at_signal = await self._clients(task)

        async def count_before_kill() -> int:
            await self._clock.sleep(max(0, grace - _MAX_POLL))
            # A stopping server may have closed its listeners, so the ports are those from before the signal.
            return (await self._clients(task, {each.port for each in at_signal.accepted})).open_requests

        signalled_at = self._clock.monotonic()
        at_kill = asyncio.create_task(count_before_kill())
        try:
            await stop()
            took = self._clock.monotonic() - signalled_at
            if took < _QUICK_ANSWER:
                return at_signal.open_requests
            return await at_kill if took >= grace else 0
        finally:
            at_kill.cancel()

    async def _clients(self, task: Task, ports: Collection[int] | None = None) -> _Clients:
        """Return the connections that a stop may wait for; none if they can't be read."""
        sandbox = self._network.sandboxes().get(container_id(task.id))
        if sandbox is None:
            return _Clients([], [])
        ingress = {network.id for network in self._networks().values() if network.ingress}
        by_network = (*sandbox.addresses.items(), *sandbox.addresses6.items())
        outside = {bare(address) for id, address in by_network if address and id in ingress}
        if _is_safe(task):
            addresses = {bare(address) for _, address in by_network if address}
        else:
            endpoint = task.endpoint.spec if task.endpoint else None
            addresses, ports = outside, outer_ports(task.service_labels, endpoint)
        if not addresses:
            return _Clients([], [])
        read = partial(_accepted, addresses, ports)
        try:
            accepted = await (netns.inside(sandbox.netns, read) if sandbox.netns else netns.in_thread(read))
        except (ShoalError, OSError) as error:
            log.warning("open requests are unknown", extra={"task": task.id, "error": str(error)})
            return _Clients([], [])
        return _Clients(accepted, [each for each in accepted if each.address in outside])

    def _others_serve(self, task: Task) -> bool:
        networks = (self._network.known(each.network_id) for each in task.networks)
        return any(
            endpoint.serving and endpoint.service_id == task.service_id and endpoint.task_id != task.id
            for network in networks
            if network is not None
            for endpoint in network.endpoints
        )
