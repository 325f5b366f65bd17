"""Sets up TLS for HTTP on the cluster port. OpenSSL checks who signed a client's certificate;
`peers` checks its lifetime, role and cluster, and so can say which node it refuses, and why."""

import ssl

from cluster.pki import tls_files
from cluster.pki.identity import Identity
from cluster.states import Role

MANAGER_NAME = Role.MANAGER.organizational_unit
"""Every manager's certificate has this DNS name, so that TLS itself refuses a server that is none."""
_HYBRID_GROUPS = (3, 5)
"""From this OpenSSL on, its own choice of groups withstands quantum computers. Before, a handshake that
offers them all costs twice as much; and after a change of leader each node needs one."""
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, which Python has no name for


def server_context(identity: Identity) -> ssl.SSLContext:
    """Return the TLS context for incoming connections. A joining node needs no client certificate."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, identity)
    context.verify_flags |= _NO_CHECK_TIME
    context.verify_mode = ssl.CERT_OPTIONAL
    context.set_alpn_protocols(["http/1.1"])
    return context


def client_context(identity: Identity) -> ssl.SSLContext:
    """Return the TLS context for connections to other managers; use server_hostname=MANAGER_NAME."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, identity)
    context.set_alpn_protocols(["http/1.1"])
    return context


def undated_client_context(identity: Identity) -> ssl.SSLContext:
    """Return `client_context` without its check of dates. It is only for comparing clocks."""
    context = client_context(identity)
    context.verify_flags |= _NO_CHECK_TIME
    return context


def _context(protocol: int, identity: Identity) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if ssl.OPENSSL_VERSION_INFO < _HYBRID_GROUPS:
        context.set_ecdh_curve("prime256v1")  # certificates have it, too
    context.load_verify_locations(cadata=identity.root_ca.decode())
    load_chain(context, identity)
    return context


def load_chain(context: ssl.SSLContext, identity: Identity) -> None:
    """Load the node's certificate and key into a TLS context."""
    tls_files.load_chain(context, identity.certificate, identity.key)
