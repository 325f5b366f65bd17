"""Says which root CA signs now, and which certificate and roots a node should have.

During a CA rotation the new root signs, and the old one cross-signs it. A node that got its certificate since
then trusts both; when all nodes have, the old root is dropped.
"""

from typing import NamedTuple

from msgspec.structs import replace

from cluster.objects import Cluster, NodeTLSInfo, RootCA
from cluster.pki.identity import ca_digest, parse_join_token
from cluster.pki.root_ca import issuer
from cluster.pki.validity import root_fault
from cluster.spec import ExternalCA


class Signing(NamedTuple):
    """This is the signing root, its key (b"" if an external CA has it), and its cross-signed certificate."""

    certificate: bytes
    key: bytes
    intermediate: bytes = b""


def signing(root: RootCA) -> Signing:
    """Return the root that signs new certificates."""
    if root.rotation is None:
        return Signing(root.certificate, root.key)
    return Signing(root.rotation.certificate, root.rotation.key, root.rotation.cross_signed)


def trusted(root: RootCA) -> bytes:
    """Return the roots that a node should trust, the current one first."""
    return b"".join(signing_roots(root))


def signing_roots(root: RootCA) -> tuple[bytes, ...]:
    """Return all roots whose node certificates are in use."""
    return (root.certificate,) if root.rotation is None else (root.certificate, root.rotation.certificate)


def joining_root(root: RootCA, now: int) -> bytes:
    """Return the root that join tokens name: the one in force, or its successor once TLS refuses that one."""
    if root.rotation is not None and root_fault(root.certificate, now):
        return root.rotation.certificate
    return root.certificate


def with_current_tokens(root: RootCA, now: int) -> RootCA:
    """Return the root CA with join tokens that name `joining_root`. Their secrets stay."""
    digest, tokens = ca_digest(joining_root(root, now)), root.join_tokens
    worker, manager = (
        str(parse_join_token(each)._replace(digest=digest)) for each in (tokens.worker, tokens.manager)
    )
    return replace(root, join_tokens=replace(tokens, worker=worker, manager=manager))


def externals(cluster: Cluster, certificate: bytes) -> list[ExternalCA]:
    """Return the external CAs that sign for this root."""
    config = cluster.spec.ca_config
    return [
        ca for ca in (config.external_cas if config else None) or () if ca.ca_cert == certificate.decode()
    ]


def wanted_tls(cluster: Cluster) -> NodeTLSInfo:
    """Return the issuer and the trusted roots that each node should have now."""
    subject, public_key = issuer(signing(cluster.root_ca).certificate)
    return NodeTLSInfo(
        trust_root=trusted(cluster.root_ca).decode(), issuer_subject=subject, issuer_public_key=public_key
    )
