"""A node and a manager exchange these messages to join or to renew a certificate (JSON, port 2377)."""

import msgspec

from cluster.protocol.messages import ManagerAddress
from cluster.states import Availability, Role


class RootCertificate(msgspec.Struct, frozen=True):
    """GET /ca gives anyone the root CA, which a joining node checks against its token."""

    certificate: str


class JoinRequest(msgspec.Struct, frozen=True, kw_only=True):
    """POST /join adds a node. `address` is its IP as others reach it; empty: the connection's source."""

    token: str
    csr: str
    address: str = ""
    data_path_address: str = ""
    availability: Availability = Availability.ACTIVE
    previous: str = ""
    """A node that rejoins under its old id sends its expired certificate (PEM) here."""
    proof: str = ""
    """This proves possession of that certificate's key: `identity.prove` of the request, in base64."""
    format: int = 0
    """The node reads the cluster's state up to this format."""


class JoinAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """A join answer has the node's new identity, the role that its token grants, and the managers.

    For a manager, with autolock: the unlock key, and the version of the cluster object that says so.
    """

    node_id: str
    cluster_id: str
    role: Role
    certificate: str
    root_ca: str
    managers: tuple[ManagerAddress, ...]
    data_path_port: int
    unlock_key: str = ""
    lock_version: int = 0


class RenewRequest(msgspec.Struct, frozen=True):
    """POST /renew asks for a new certificate, over mutual TLS with the current one."""

    csr: str


class RenewAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """This answer has a certificate with the node's current role; for a manager, also the unlock key."""

    role: Role
    certificate: str
    root_ca: str
    managers: tuple[ManagerAddress, ...]
    unlock_key: str = ""
    lock_version: int = 0
    followed_address: str = ""
    """The node is reached at this address of its NAT, and no longer at the one that it advertises."""
