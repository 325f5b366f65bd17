"""A node's certificate as it is after the node was off for too long."""

import time
from pathlib import Path

from cluster.pki.identity import Identity, create_csr, issue_certificate
from cluster.seams import SECOND
from tests.support.cfssl import CertificateAuthority, pem
from tests.support.cluster import Cluster

HOUR = 3600 * SECOND


def certificates(cluster: Cluster, host: str) -> Path:
    """Where the node keeps its own."""
    return cluster.playground.host(host).data / "swarm" / "certificates"


def identity(cluster: Cluster, host: str) -> Identity:
    """What the node's files hold."""
    names = ("node.crt", "node.key", "ca.crt")
    certificate, key, root = ((certificates(cluster, host) / name).read_bytes() for name in names)
    return Identity(certificate, key, root)


def expire(cluster: Cluster, host: str, root: CertificateAuthority) -> None:
    """Give it one that expired two days ago. `root`: the cluster's; the node's daemon is stopped."""
    reissue(cluster, host, root, -50 * HOUR)


def reissue(cluster: Cluster, host: str, root: CertificateAuthority, ahead: int) -> None:
    """Give it one for an hour, signed by a clock that is so many ns ahead."""
    held, (key, csr) = identity(cluster, host).peer, create_csr()
    made = issue_certificate(
        (pem(root.certificate).encode(), pem(root.key).encode()),
        csr,
        node_id=held.node_id,
        role=held.role,
        cluster_id=held.cluster_id,
        now=time.time_ns() + ahead,
        lifetime=HOUR,
    )
    (certificates(cluster, host) / "node.crt").write_bytes(made)
    (certificates(cluster, host) / "node.key").write_bytes(key)
