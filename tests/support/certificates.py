"""Certificates of servers, as a secret holds them for HTTPS."""

from datetime import UTC, datetime, timedelta
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from cluster.pki import identity


def certificate(
    host: str,
    now: int,
    lifetime: timedelta = timedelta(days=1),
    *,
    also: tuple[str, ...] = (),
    key: rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | None = None,
) -> str:
    """One for a name, signed by itself, and its key (PEM); `now` in ns. `also`: more names in it."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, host)])
    begin = datetime.fromtimestamp(now // 10**9, UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(begin + lifetime)
        .add_extension(
            x509.SubjectAlternativeName([x509.DNSName(each) for each in (host, *also)]), critical=False
        )
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (made.public_bytes(Encoding.PEM) + private).decode()


def short_root(begin: int, end: int) -> tuple[bytes, bytes]:
    """A root CA and its key, valid between these Unix times in ns."""
    dates = [datetime.fromtimestamp(each // 10**9, UTC) for each in (begin, end)]
    with patch.object(identity, "anchor_validity", return_value=dates):
        return identity.create_root_ca(begin)
