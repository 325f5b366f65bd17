"""Makes the certificate that a node signs for its own web port.

It is no authority's, so whoever trusts it trusts this node under these names and nothing else.
"""

import re
from collections.abc import Iterable
from datetime import timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from cluster.errors import InvalidArgument
from cluster.pki.root_ca import certificate_usage
from cluster.pki.validity import anchor_validity
from cluster.values.addresses import ip_or_none

_LIFETIME = timedelta(days=3650)
"""CI has a copy, which a renewal would outdate."""
_HOST_NAME = re.compile(r"(?=.{1,253}\Z)[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")


def host_name(text: str) -> str:
    """Return a host name or an IP address as a certificate lists it. Raises InvalidArgument."""
    name = text.strip().lower().removesuffix(".")
    if (ip := ip_or_none(name.strip("[]").partition("%")[0])) is not None:
        return str(ip)
    if not _HOST_NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid name {text[:80]!r}: give a host name or an IP address, without a port"
        )
    return name


def self_signed(names: Iterable[str], now: int) -> tuple[str, str]:
    """Return a new certificate for these host names and addresses, and its key, as PEM."""
    key, serial = ec.generate_private_key(ec.SECP256R1()), x509.random_serial_number()
    # A file may have the certificates of several managers, and OpenSSL looks them up by subject.
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"Shoal {serial:x}"[:18])])
    begin, end = anchor_validity(now, _LIFETIME)
    listed = [
        x509.DNSName(name) if (ip := ip_or_none(name)) is None else x509.IPAddress(ip) for name in names
    ]
    certificate = (
        x509.CertificateBuilder(subject, subject, key.public_key(), serial, begin, end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(certificate_usage(authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(listed), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return certificate.public_bytes(pem).decode(), private.decode()
