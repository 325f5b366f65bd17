"""Updates a node's object when its session begins, or its status or description changes."""

import asyncio
import ipaddress
import logging
from functools import partial

from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.objects import Cluster, EngineDescription, Node, NodeDescription, NodeStatus, NodeTLSInfo
from cluster.objects.node import AddressChange, NodeNAT
from cluster.pki.root_ca import issuer_among
from cluster.protocol import peer_digests
from cluster.protocol.messages import Hello
from cluster.seams import MILLISECOND, Clock
from cluster.states import NodeState
from cluster.values.addresses import is_ip, within
from cluster.volumes.holdings import holdings
from manager.ca.root import signing_roots
from manager.data.choices import note_forgotten_node
from manager.data.claims import recall_stale_servers, recall_tasks
from manager.data.later_images import forgotten_runs, tell_copies
from manager.data.rewinds import last_rewind
from manager.dispatcher.channel import PeerIdentity
from manager.store import OVERTAKEN, Store, Transaction

log = logging.getLogger("shoal.dispatcher")

RETRY_AFTER = 250 * MILLISECOND
MAX_TRUST_ROOT = 64 << 10
"""A node may report at most this many bytes of trusted roots; two roots are some 1.5 KB."""
_MAX_CHANGES = 8


def is_valid_hello(hello: Hello) -> bool:
    """Return whether a hello's addresses and peer digests are valid, and its trusted roots fit the limit."""
    if len(hello.trust_root) > MAX_TRUST_ROOT or not peer_digests.sound(hello.peer_sums):
        return False
    return (not hello.address or is_ip(_host(hello.address))) and (
        not hello.data_path_address or is_ip(hello.data_path_address)
    )


def _host(address: str) -> str:
    """The address without its port."""
    if is_ip(address):
        return address
    host = address.rpartition(":")[0]
    return host[1:-1] if host.startswith("[") and host.endswith("]") else host


def advertised_address(peer: PeerIdentity, hello: Hello) -> str:
    """Return the IP that a node advertises, or else the one that it connects from."""
    return _host(hello.address) or peer.address


def register(tx: Transaction, peer: PeerIdentity, hello: Hello, now: int = 0) -> Node | None:
    """Store a node as ready, with its own description. Return None if the cluster does not know it.

    Nothing is written if nothing changed, so that reconnecting costs no Raft entry.
    """
    node = tx.get(Node, peer.node_id)
    address = advertised_address(peer, hello)
    if node is None:
        note_forgotten_node(tx, peer.node_id, address, hello.description)
        return None
    data_path = hello.data_path_address or address
    nat = locate(node.nat, hello.description, address, peer.address)
    if nat is not None and nat.followed:
        address, data_path = nat.public, nat.public if data_path == address else data_path
    cluster = tx.cluster()
    changes = _address_changes(node, address, data_path, now)
    seen = replace(
        node,
        description=hello.description,
        status=NodeStatus(
            state=NodeState.READY, address=address, down_at=node.status.down_at, address_changes=changes
        ),
        data_path_address=data_path,
        nat=nat,
        forgotten_runs=forgotten_runs(tx, node, holdings(hello.description).runs),
        rewind=last_rewind(node, hello.description, now),
        tls=_tls(node.tls, peer, hello, cluster) if cluster is not None else node.tls,
    )
    if seen != node:
        tx.update(seen)
    if seen.rewind and seen.rewind != node.rewind:
        volumes = ",".join(seen.rewind.copies)
        log.warning("a node has come back with older data", extra={"node": node.id, "volumes": volumes})
    if not node.status.reported:
        recall_tasks(tx, node.id)
    for forgotten in seen.forgotten_runs:
        recall_stale_servers(tx, forgotten.run.service_name)
    tell_copies(tx, holdings(hello.description).runs)
    return seen


def _address_changes(node: Node, address: str, data_path: str, now: int) -> tuple[AddressChange, ...]:
    """Return a node's last changes of address, with those that this session shows."""
    old, old_path, changes = node.status.address, node.data_path_address, list(node.status.address_changes)
    if old not in ("", address):
        changes.append(AddressChange(old=old, new=address, at=now))
    if old_path not in ("", data_path) and (old_path, data_path) != (old, address):
        changes.append(AddressChange(old=old_path, new=data_path, at=now, data_path=True))
    return tuple(changes[-_MAX_CHANGES:])


def _tls(before: NodeTLSInfo, peer: PeerIdentity, hello: Hello, cluster: Cluster) -> NodeTLSInfo:
    """Who signed the certificate that the node uses, as the connection shows; what it trusts, by its word."""
    issuer = issuer_among(peer.certificate, signing_roots(cluster.root_ca)) if peer.certificate else None
    if issuer is None:
        return before
    trusts = hello.trust_root or before.trust_root
    return replace(
        before, trust_root=trusts, issuer_subject=issuer.subject, issuer_public_key=issuer.public_key
    )


def describe(tx: Transaction, node_id: str, description: NodeDescription) -> None:
    """Write a node's new description."""
    node = tx.get(Node, node_id)
    if node is not None and node.description != description:
        tx.update(replace(node, description=description))
        tell_copies(tx, holdings(description).runs)


def mark_down(
    tx: Transaction, node_id: str, reason: str, now: int, was_heard: bool = False, grace: int = 0
) -> None:
    """Write that a node is down. `now` is the wall clock in ns; each outage gets a later time than the one
    before it, also from a clock that was set back. `was_heard`: it has had a session with this leader.
    `grace`: as in `NodeStatus`."""
    node = tx.get(Node, node_id)
    if node is not None and node.status.state != NodeState.DOWN:
        down_at = max(now, node.status.down_at + 1)
        status = replace(node.status, state=NodeState.DOWN, message=reason, down_at=down_at, grace=grace)
        if was_heard:  # it may have connected just before it was marked
            status = replace(status, stranded=False, presumed_running=False)
        tx.update(replace(node, status=status))


def mark_refused(tx: Transaction, node_id: str, engine: EngineDescription, reason: str, now: int) -> None:
    """Write that a node is down because of its version, which `engine` describes."""
    mark_down(tx, node_id, reason, now)
    if (node := tx.get(Node, node_id)) is not None:
        description, status = replace(node.description, engine=engine), replace(node.status, message=reason)
        if (seen := replace(node, description=description, status=status)) != node:
            tx.update(seen)


def mark_ready(tx: Transaction, node_id: str) -> None:
    """Mark a node as ready again."""
    node = tx.get(Node, node_id)
    if node is not None and node.status.state != NodeState.READY:
        tx.update(replace(node, status=replace(node.status, state=NodeState.READY, message="", grace=0)))


def locate(
    before: NodeNAT | None, description: NodeDescription, advertised: str, source: str
) -> NodeNAT | None:
    """Return the NAT that a node is behind, or None. `source`: where its session comes from.

    A node that advertises its NAT's address, and was once seen to come from it, is followed when it comes
    from another. One that never came from there has separate ways in and out, and stays where it says.
    """
    known = before if before is not None and before.advertised == advertised else None
    if _untranslated(description, source):
        return known if description.foreign_address else None
    if not description.foreign_address:
        return None if source == advertised else NodeNAT(advertised=advertised, public=source)
    if known is None:
        return NodeNAT(advertised=advertised, public=source, followed=source == advertised)
    if known.followed and _is_global(advertised) and not _is_global(source):
        return known  # it came through a proxy or a VPN
    return replace(known, public=source, followed=known.followed or source == advertised)


def _untranslated(description: NodeDescription, source: str) -> bool:
    """Tell whether a session shows nothing of a NAT: it comes from the node's own links, or from nowhere."""
    if not is_ip(source):
        return True
    address = ipaddress.ip_address(source)
    own = (each.subnet for each in description.subnets if each.link)
    return address.is_loopback or address.version != 4 or any(within(str(address), each) for each in own)


def _is_global(address: str) -> bool:
    return is_ip(address) and ipaddress.ip_address(address).is_global


class DescriptionWriter:
    """The writer queues descriptions from sessions, and `run` stores them. Each leader's term has one."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._waiting: dict[str, NodeDescription] = {}
        self._arrived = asyncio.Event()

    def take(self, node_id: str, description: NodeDescription) -> None:
        """Queue a node's description for writing."""
        self._waiting[node_id] = description
        self._arrived.set()

    async def run(self) -> None:
        """Write the queued descriptions one by one until cancelled."""
        while True:
            await self._arrived.wait()
            self._arrived.clear()
            while self._waiting:
                node_id = next(iter(self._waiting))
                description = self._waiting.pop(node_id)
                try:
                    await self._store.update_retrying(
                        partial(describe, node_id=node_id, description=description)
                    )
                except OVERTAKEN as error:
                    log.info("description not written yet", extra={"node": node_id, "reason": str(error)})
                    self._waiting.setdefault(node_id, description)
                    await self._clock.sleep(RETRY_AFTER)
                except ShoalError as error:
                    log.error("a description was refused", extra={"node": node_id, "reason": str(error)})
