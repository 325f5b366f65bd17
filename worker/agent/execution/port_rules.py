"""These rules say whether a new task listens where it should. Pure.

A port that the predecessor served may be missing because the program is slow, because it is broken, or
because the new version has dropped the port. Only time tells these apart, so most waits have a limit.
"""

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple

from cluster.extensions.readiness import (
    PORTS,
    exposed_ports,
    fixed_ports,
    outer_ports,
    ready_ports,
    routed_ports,
)
from cluster.objects import Task
from cluster.objects.service import Served
from cluster.objects.task import Expectation
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS

SHORT_TIMEOUT = 5 * SECOND
"""A port is awaited so long if little suggests that the program will open it."""
PORT_TIMEOUT = 20 * SECOND
"""A port that may be absent on purpose is awaited so long after the task last opened one."""
LONG_TIMEOUT = 60 * SECOND
"""Likewise, if nothing suggests a purpose."""


class Sockets(NamedTuple):
    """A task accepts connections from outside at the `open` ports, and at the `closed` ones only at other
    addresses, such as loopback. `in_volume`: it listens on a Unix socket that other tasks can mount."""

    open: frozenset[int] = frozenset()
    closed: frozenset[int] = frozenset()
    in_volume: bool = False


class Missing(NamedTuple):
    """A task waits for this port, at most `limit` ns after it last opened one; None is no limit."""

    port: int
    limit: int | None = None


def is_observed(task: Task) -> bool:
    """Return whether the task is a safe stack's server, whose readiness comes from observation."""
    return DEFAULTS in task.service_labels and task.job_iteration is None and task.one_off is None


def outer_ports_of(task: Task) -> set[int]:
    """Return the task's published and routed TCP ports."""
    return outer_ports(task.service_labels, task.endpoint.spec if task.endpoint else None)


@dataclass(frozen=True)
class PortRules:
    """These are the rules for one task. Its image exposes the ports `of_image`."""

    task: Task
    of_image: frozenset[int] = frozenset()
    has_health_check: bool = False

    @property
    def declared(self) -> tuple[int, ...]:
        """Return `Served.declared`."""
        in_file = exposed_ports(self.task.service_labels)
        return tuple(sorted((*outer_ports_of(self.task), *in_file, *self.of_image)))

    @property
    def routed(self) -> set[int]:
        """Return the ports to which the task's routes lead."""
        endpoint = self.task.endpoint.spec if self.task.endpoint else None
        return routed_ports(ServiceSpec(labels=dict(self.task.service_labels), endpoint_spec=endpoint))

    @property
    def is_stated(self) -> bool:
        """Return whether `shoal.ready.ports` alone says which ports count."""
        return PORTS in self.task.service_labels or not is_observed(self.task)

    def missing(self, sockets: Sockets) -> Missing | None:
        """Return the port that the task waits for longest; None if it listens where it should."""
        required = set(ready_ports(self.task.service_labels)) if self.is_stated else self.routed
        if absent := required - sockets.open:
            return Missing(min(absent))
        if self.is_stated:
            return None
        expectation = self.task.expectation or Expectation()
        outer = outer_ports_of(self.task)
        if outer & sockets.closed and not outer & sockets.open:
            return Missing(min(outer & sockets.closed))
        before = expectation.served or Served()
        if served := self._fixed(before.ports, before):
            waits = [Missing(port, self._limit(port, sockets)) for port in sorted(served - sockets.open)]
            needed = (each for each in waits if each.limit != 0)
            return max(needed, key=lambda each: (each.limit is None, each.limit or 0), default=None)
        if before.ports:  # they look random, so any port will do
            return None if sockets.open else Missing(before.ports[0], PORT_TIMEOUT)
        return self._first_port(sockets, expectation)

    def to_try(self, sockets: Sockets) -> set[int]:
        """Return the open ports whose program must also accept a connection."""
        if self.is_stated:
            return self.routed.intersection(ready_ports(self.task.service_labels))
        before = (self.task.expectation or Expectation()).served or Served()
        return set(sockets.open.intersection(self.declared) or sockets.open.intersection(before.ports))

    def _fixed(self, ports: Collection[int], before: Served) -> set[int]:
        """Return the ports without those that the kernel may have picked."""
        return fixed_ports(ports, (*self.declared, *before.declared))

    def _limit(self, port: int, sockets: Sockets) -> int | None:
        """Return how long to wait for a port that the predecessor served."""
        expectation = self.task.expectation or Expectation()
        before, declared = expectation.served or Served(), self.declared
        listening = self._fixed(sockets.open, before)
        has_new_socket = sockets.in_volume and not before.in_volume
        is_silent = not listening and not has_new_socket
        if expectation.is_release and port in outer_ports_of(self.task):
            return None
        if port in Counter(before.declared) - Counter(declared):  # the file or the image has dropped it
            if newly_declared := set(declared).difference(before.declared):
                return None if is_silent else 0 if newly_declared & listening else PORT_TIMEOUT
            return PORT_TIMEOUT if is_silent or port in declared else 0
        if expectation.has_unchanged_proxy and listening.isdisjoint(before.ports):
            return None
        # A port that was declared all along is not new. A daemon may hold it, as Erlang's epmd does.
        if has_new_socket or listening.difference(before.ports, before.declared):
            return PORT_TIMEOUT
        is_broken = is_silent or port in sockets.closed
        if port in declared:
            # Settings can turn a port off, but can't take back the EXPOSE of an unchanged image.
            return None if is_broken or expectation.has_new_image else LONG_TIMEOUT
        if is_broken:  # the same version may be a follower of a leader that alone listens
            return None if expectation.is_release else LONG_TIMEOUT
        return PORT_TIMEOUT

    def _first_port(self, sockets: Sockets, expectation: Expectation) -> Missing | None:
        """Return the declared port to wait for, when no predecessor has listened anywhere.

        A worker often shares its image, and so its EXPOSE, with a server. So the image's ports are likely
        only if something calls the service.
        """
        outer = outer_ports_of(self.task)
        likely = set(exposed_ports(self.task.service_labels))
        likely |= self.of_image if expectation.is_called else self.of_image & outer
        # An early health check can disturb a server's initialisation, as RabbitMQ's does.
        possible = outer | (self.of_image if self.has_health_check else set())
        unused = set(expectation.served.declared if expectation.served else ())
        likely, possible = likely - unused, possible - unused
        if sockets.open & (likely | possible) or not (likely or possible):
            return None
        if sockets.open or sockets.in_volume or not likely:
            return Missing(min(likely or possible), SHORT_TIMEOUT)
        if confined := likely & sockets.closed:
            return Missing(min(confined))
        return Missing(min(likely), PORT_TIMEOUT)
