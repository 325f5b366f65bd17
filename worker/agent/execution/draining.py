"""A withdrawn task answers its requests in flight before it gets its stop signal.

The agent sees only the kernel's counters of each connection, in which a slow request looks much like a
blocking read of a queue. While other tasks serve, waiting costs nothing, so every doubtful connection counts.
While none does, new clients wait too, so only clear cases count, and for a shorter time.
"""

import logging
from collections.abc import Callable, Collection, Mapping
from functools import partial

from cluster.api.deployments import SAFE
from cluster.errors import ShoalError
from cluster.extensions.readiness import outer_ports, published_targets
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.seams import MILLISECOND, SECOND, Clock
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS
from netplane.kernel import netns
from netplane.kernel.listening import tcp_listeners
from netplane.kernel.netlink.tcp_diag import Connection, connections
from netplane.networks.records import bare
from netplane.plane import NetPlane
from worker.model.task_ids import container_id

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


def _client_spoke_last(connection: Connection) -> bool:
    return not connection.has_sent or connection.since_received < connection.since_sent


def _accepted(addresses: Collection[str], ports: Collection[int] | None) -> list[Connection]:
    """Return the namespace's connections at these addresses and ports; None: at any port that listens."""
    if ports is None:
        ports = {listener.port for listener in tcp_listeners()}
    return [each for address in addresses for each in connections(address) if each.port in ports]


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
        sandbox = self._network.sandboxes().get(container_id(task.id))
        if sandbox is None:
            return
        safe = task.service_labels.get(DEFAULTS) == SAFE
        ingress = {network.id for network in self._networks().values() if network.ingress}
        by_network = (*sandbox.addresses.items(), *sandbox.addresses6.items())
        addresses = [bare(address) for id, address in by_network if address and (safe or id in ingress)]
        from_outside = {bare(address) for id, address in by_network if address and id in ingress}
        endpoint = task.endpoint.spec if task.endpoint else None
        outer = outer_ports(task.service_labels, endpoint)
        published = published_targets(ServiceSpec(endpoint_spec=endpoint))
        read = partial(_accepted, addresses, None if safe else outer)
        limit_alone = min(grace, LAST_TASK_DRAINS_WITHIN) if safe else 0
        begun = self._clock.monotonic()
        while addresses:
            waited, others_serve = self._clock.monotonic() - begun, self._others_serve(task)
            if waited >= (grace if others_serve else limit_alone):
                return
            try:
                accepted = await (
                    netns.inside(sandbox.netns, read) if sandbox.netns else netns.in_thread(read)
                )
            except (ShoalError, OSError) as error:
                log.warning("open requests are unknown", extra={"task": task.id, "error": str(error)})
                return
            if others_serve:
                busy = any(may_be_in_flight(each, waited) for each in accepted)
            else:
                busy = any(is_in_flight(each, waited, limit_alone) for each in accepted) or any(
                    is_further_request(each, waited, limit_alone, proxied=each.port not in published)
                    for each in accepted
                    if each.address in from_outside
                )
            if not busy:
                return
            await self._clock.sleep(min(max(_MIN_POLL, waited // 8), _MAX_POLL))

    def _others_serve(self, task: Task) -> bool:
        networks = (self._network.known(each.network_id) for each in task.networks)
        return any(
            endpoint.serving and endpoint.service_id == task.service_id and endpoint.task_id != task.id
            for network in networks
            if network is not None
            for endpoint in network.endpoints
        )
