"""Opens the routing mesh's ports on this node, unless another program uses them.

A bound socket reserves each port against programs that start later. A program that had a port before the
service keeps it, also across a reboot. The mesh takes the port once it has been free for longer than the
restart of a server takes. Runs in the plane's worker thread.
"""

import contextlib
import logging
from collections.abc import Callable, Mapping, Sequence

from cluster.objects import TakenPort
from cluster.values.ports import Protocol
from netplane.balancing.host_ports import CLUSTER, TASK, HostPorts
from netplane.errors import NetworkError, PortUnavailable
from netplane.kernel import links
from netplane.kernel.storage import Storage
from netplane.model import HostPort, PortKey, Published

log = logging.getLogger("shoal.netplane")

FREE_SECONDS = 30.0


class MeshPorts:
    """This class tracks which published ports this node serves, and which ones others use here."""

    def __init__(self, ports: HostPorts, storage: Storage, monotonic: Callable[[], int]) -> None:
        """Args: monotonic: a clock, in ns."""
        self._ports = ports
        self._storage = storage
        self._saved: tuple[TakenPort, ...] | None = None
        self._monotonic = monotonic
        self._at: dict[PortKey, tuple[str, ...]] = {}
        self._places: dict[PortKey, Sequence[str]] = {}
        """These are the addresses to which the places in `_at` resolve."""
        self._taken: dict[PortKey, tuple[TakenPort, ...]] = {}
        self._free_since: dict[PortKey, int] = {}
        self._loose: set[PortKey] = set()
        """These ports are open but not reserved: one of the host's own connections uses the number."""
        self.free_seconds = FREE_SECONDS

    @property
    def taken(self) -> tuple[TakenPort, ...]:
        """Return the ports that are closed here, on some or all addresses, because others use them."""
        return tuple(each for _, taken in sorted(self._taken.items()) for each in taken)

    @property
    def unsettled(self) -> bool:
        """Return whether `look_again` may find a change."""
        return bool(self._taken or self._loose)

    def follow(self, before: Mapping[PortKey, Published], after: Mapping[PortKey, Published]) -> None:
        """Reserve the ports that are newly published, and release those that no longer are."""
        earlier: dict[PortKey, list[TakenPort]] = {}
        if self._saved is None:
            self._saved = self._storage.load_taken_ports()
            for port in self._saved:
                earlier.setdefault((Protocol(port.protocol), port.port), []).append(port)
        for key in before.keys() - after.keys():
            self._forget(key)
        for key, published in after.items():
            if self._at.get(key) != published.at:
                self._forget(key)
                self._at[key], self._places[key] = published.at, ()
                if key in earlier:  # who had it may be about to start
                    with contextlib.suppress(NetworkError):
                        self._places[key] = _places(published.at)
                    self._taken[key] = tuple(earlier[key])
                else:
                    self._claim(key)
        self._save()

    def look_again(self) -> None:
        """Reserve the ports that became free, and leave the others to their current users."""
        for key in [*self._loose, *self._taken]:
            known = self._taken.get(key, ())
            taken = self._users(key)
            if taken or not known:
                self._free_since.pop(key, None)
                if taken != known:
                    self._leave(key, taken)
                elif not taken:
                    self._claim(key)
            elif self._has_rested(key):
                log.info("port %s/%s is free: the routing mesh serves it now", key[1], key[0])
                self._claim(key)
        self._save()

    def _has_rested(self, key: PortKey) -> bool:
        """Whether who had a port had time enough to come back. A task never does."""
        since = self._free_since.setdefault(key, self._monotonic())
        of_tasks = all(each.holder.startswith(TASK) for each in self._taken[key])
        return of_tasks or self._monotonic() - since >= self.free_seconds * 1e9

    def _save(self) -> None:
        if self.taken == self._saved:
            return
        self._saved = self.taken
        try:
            self._storage.save_taken_ports(self._saved)
        except OSError as error:  # a full disk: no reason to leave ports as they were
            log.warning("the list of host ports that others use can't be saved: %s", error)

    def _claim(self, key: PortKey) -> None:
        """Hold a port, or leave it to who has it."""
        protocol, number = key
        for known in (self._taken, self._free_since):
            known.pop(key, None)
        self._loose.discard(key)
        try:
            places = self._places[key] = _places(self._at[key])
            self._ports.reserve(
                _name(key), [HostPort(protocol, number, 0, each) for each in places], ipv6=True
            )
        except PortUnavailable as error:
            self._leave(key, self._users(key), str(error))
        except NetworkError as error:
            self._leave(key, (), str(error))

    def _leave(self, key: PortKey, taken: Sequence[TakenPort], because: str = "") -> None:
        self._loose.discard(key)
        self._taken.pop(key, None)
        if taken:
            self._taken[key] = tuple(taken)
            where = ", ".join(f"{each.holder} has it at {each.address or 'all addresses'}" for each in taken)
            log.warning(
                "port %s/%s, which a service publishes on every node, stays closed here: %s",
                key[1],
                key[0],
                where,
            )
        else:
            self._loose.add(key)
            log.debug("port %s/%s is open, and not held: %s", key[1], key[0], because)

    def _users(self, key: PortKey) -> tuple[TakenPort, ...]:
        users = self._ports.users(*key)
        places = self._places[key]
        return tuple(
            TakenPort(protocol=key[0], port=key[1], holder=holder, address=address)
            for address, holder in sorted(users.items())
            if not address or "" in places or address in places
        )

    def _forget(self, key: PortKey) -> None:
        self._ports.release(_name(key))
        for known in (self._at, self._places, self._taken, self._free_since):
            known.pop(key, None)
        self._loose.discard(key)


def _places(at: Sequence[str]) -> Sequence[str]:
    return links.addresses_at(at) if at else [""]


def _name(key: PortKey) -> str:
    return f"{CLUSTER}{key[1]}/{key[0]}"
