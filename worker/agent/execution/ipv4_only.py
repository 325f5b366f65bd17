"""Finds the ports on which a task's program listens by IPv4 alone, although its sandbox has IPv6.

Nodes forward a published port's IPv6 clients as they are, which keeps their addresses. For these ports they
use the relay to IPv4 instead (`netplane.relays.ipv4_relay`).
"""

import logging
from collections.abc import Collection, Mapping
from functools import partial
from ipaddress import ip_address

from cluster.errors import ShoalError
from cluster.objects import Task
from cluster.protocol.dataplane import port_name
from cluster.seams import SECOND, Clock
from cluster.values.container_ids import container_id
from netplane.kernel import netns
from netplane.kernel.listening import tcp_listeners, udp_listeners
from netplane.plane import NetPlane

log = logging.getLogger("shoal.agent")

_MAX_PAUSE = 60 * SECOND
_SPARE_PORTS = 32
"""So many unpublished TCP ports are reported too, as publishing another port replaces no task."""


def _published(task: Task) -> set[str]:
    ports = (task.endpoint.spec.ports or ()) if task.endpoint else ()
    return {port_name(each.protocol or "tcp", each.target_port) for each in ports if each.protocol != "sctp"}


def _ip_versions(published: Collection[str]) -> dict[str, set[int]]:
    """Return the IP versions by which each port of the calling thread's namespace takes outside clients."""
    sockets = [(port_name("tcp", each.port), each) for each in tcp_listeners()]
    if any(name.endswith("udp") for name in published):  # an unpublished UDP socket is mostly a client's
        sockets += [
            (name, each) for each in udp_listeners() if (name := port_name("udp", each.port)) in published
        ]
    versions: dict[str, set[int]] = {}
    for name, each in sockets:
        if not (address := ip_address(each.address)).is_loopback:
            versions.setdefault(name, set()).add(address.version)
    return versions


def _ipv4_only(task: Task, versions: Mapping[str, set[int]]) -> tuple[str, ...]:
    """A published port that is closed for a moment stays as it was reported."""
    published = _published(task)
    found = {name for name, listening in versions.items() if listening == {4}}
    closed = published.intersection(task.status.ipv4_only).difference(versions)
    spare = sorted(found - published)[:_SPARE_PORTS]
    return tuple(sorted({*(found & published), *closed, *spare}))


async def ipv4_only_ports(
    network: NetPlane, clock: Clock, task: Task, *, wait: bool
) -> tuple[str, ...] | None:
    """Return `TaskStatus.ipv4_only` as it is now, and have the task's host ports follow it.

    With `wait`, look ever more seldom until that is news. Return None if there is nothing more to find.
    """
    identifier, published, pause = container_id(task.id), _published(task), SECOND // 4
    while (sandbox := network.sandboxes().get(identifier)) and sandbox.netns and sandbox.addresses6:
        try:
            versions = await netns.inside(sandbox.netns, partial(_ip_versions, published))
            ports = _ipv4_only(task, versions)
            if sandbox.ports:
                await network.tell_ipv4_only(identifier, ports)
        except (ShoalError, OSError) as error:  # the next look may succeed
            log.debug("a task's ports can't be read", extra={"task": task.id, "error": str(error)})
            versions, ports = {}, task.status.ipv4_only
        if not wait or ports != task.status.ipv4_only:
            return ports
        if published <= versions.keys():
            break
        await clock.sleep(pause)
        pause = min(pause + pause // 4, _MAX_PAUSE)
    return None
