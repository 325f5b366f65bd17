"""Authenticates and authorizes the peers of the cluster port by their certificates.

TLS on the port lets an expired certificate in, so that the leader can name the node and say why it is
refused. Each route must therefore refuse it here.
"""

import ssl

from aiohttp import web

from cluster.errors import Forbidden, Unauthorized
from cluster.objects import Cluster, Node
from cluster.pki.identity import Peer, expiry, not_yet_valid, overdue_time, peer_of_der
from cluster.seams import SECOND
from cluster.states import Role
from manager.dispatcher.channel import PeerIdentity
from manager.store import View


class OutOfDate(Forbidden):
    """The node's certificate is not valid at present."""

    def __init__(self, node_id: str, reason: str) -> None:
        super().__init__(reason)
        self.node_id = node_id


def certificate_of(request: web.Request) -> bytes | None:
    """Return the client's certificate in DER, verified by TLS against the root CA; None if it gave none."""
    transport = request.transport
    tls = transport.get_extra_info("ssl_object") if transport is not None else None
    if not isinstance(tls, ssl.SSLObject):
        return None
    return tls.getpeercert(binary_form=True)


def require_node(request: web.Request, cluster_id: str, cluster: Cluster | None, now: int) -> Peer:
    """Return the requesting node, any of this cluster. Raises Unauthorized or Forbidden with the reason."""
    return check_peer(_shown(request), cluster_id, cluster, now)


def require_renewer(request: web.Request, cluster_id: str, cluster: Cluster | None, now: int) -> Peer:
    """As `require_node`, but the certificate may start later, as when the clock of its issuer was ahead.

    Its holder could renew it by waiting. The holder of an expired one could not, and is refused.
    """
    peer = _shown(request)
    return check_peer(peer, cluster_id, cluster, max(now, peer.not_before))


def named_node(request: web.Request, cluster_id: str, cluster: Cluster | None) -> Peer:
    """As `require_node`, whatever the certificate's dates. This names a node, and must grant it nothing."""
    peer = _shown(request)
    return check_peer(peer, cluster_id, cluster, peer.not_before)


def _shown(request: web.Request) -> Peer:
    certificate = certificate_of(request)
    if certificate is None:
        raise Unauthorized("a node certificate of this cluster is required")
    return peer_of_der(certificate)


def check_peer(peer: Peer, cluster_id: str, cluster: Cluster | None, now: int) -> Peer:
    """Refuse certificates of another cluster, of nodes removed from `cluster` (None: don't look), and those
    that are not valid now: raises Forbidden, OutOfDate."""
    if peer.cluster_id != cluster_id:
        raise Forbidden(f"the certificate is of cluster {peer.cluster_id}, this is cluster {cluster_id}")
    if cluster is not None and peer.node_id in cluster.removed_nodes:
        raise Forbidden(
            f"node {peer.node_id} was removed from the cluster: leave the swarm on it, then join again"
        )
    if now >= peer.not_after + SECOND:
        raise OutOfDate(peer.node_id, expiry(peer))
    if now < peer.not_before:
        raise OutOfDate(peer.node_id, not_yet_valid(peer, now))
    return peer


def identity(peer: Peer, address: str, certificate: bytes, *, relayed: bool = False) -> PeerIdentity:
    """Return an agent's identity for the dispatcher, from the certificate that it showed."""
    return PeerIdentity(
        peer.node_id, peer.role, address, certificate, peer.not_after, overdue_time(peer), relayed
    )


def require_manager(request: web.Request, cluster_id: str, view: View, now: int) -> Peer:
    """Return the requesting manager, which must be one both by its certificate and by the store."""
    peer = require_node(request, cluster_id, view.cluster(), now)
    if peer.role is not Role.MANAGER:
        raise Forbidden(f"node {peer.node_id} is a worker: only managers may ask this")
    node = view.get(Node, peer.node_id)
    # A manager that has just joined may be ahead of what is applied here: then its certificate decides.
    if node is not None and node.role is not Role.MANAGER:
        raise Forbidden(f"node {peer.node_id} was demoted: it is no manager any more")
    return peer
