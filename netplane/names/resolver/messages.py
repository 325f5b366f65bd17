"""Defines what shoald and the resolver send each other."""

from collections.abc import Iterable

import msgspec

from cluster.protocol.dataplane import DataplaneChanges
from netplane.model import SandboxRecord, Segment
from netplane.networks.records import ClusterRecords


class LocalState(msgspec.Struct, frozen=True):
    """Names depend on this small part of a node's state, which is sent whole whenever it changes."""

    network_names: dict[str, str] = {}  # of local networks, by id
    bridges: tuple[Segment, ...] = ()
    host_servers: tuple[str, ...] = ()
    outside_servers: frozenset[str] = frozenset()
    withdrawn: frozenset[str] = frozenset()
    teams: frozenset[str] = frozenset()


class Update(msgspec.Struct, frozen=True, omit_defaults=True):
    """The resolver applies an update as one, and replies with its `Counts`.

    The descriptors that come with it are, in this order: the UDP and TCP socket of each sandbox in `opened`,
    then the `listener` for the next shoald.
    """

    batches: tuple[DataplaneChanges, ...] = ()
    local: LocalState | None = None
    sandboxes: tuple[SandboxRecord, ...] = ()
    removed: tuple[str, ...] = ()
    closed: tuple[str, ...] = ()
    opened: tuple[str, ...] = ()
    listener: bool = False


class Counts(msgspec.Struct, frozen=True):
    """These count the queries that were answered from the zones, and those that were forwarded."""

    answered: int = 0
    forwarded: int = 0


class Handover(msgspec.Struct, frozen=True):
    """A resolver sends this to the next shoald, with the UDP and TCP socket of each of the `sandboxes`.

    The two may have different versions: this message, its framing and the meaning of SIGTERM must stay.
    """

    sandboxes: tuple[str, ...]
    records: DataplaneChanges


def full_batch(records: ClusterRecords, sandboxes: Iterable[SandboxRecord]) -> DataplaneChanges:
    """Return the records as one batch. A sandbox may still be in a network whose own record is gone."""
    networks = {*records.networks, *(each for sandbox in sandboxes for each in sandbox.networks)}
    return DataplaneChanges(
        full=True,
        networks=tuple(records.networks.values()),
        peers=tuple(records.peers.values()),
        endpoints=tuple(each for network in networks for each in records.endpoints(network)),
        services=tuple(each for network in networks for each in records.services(network)),
    )
