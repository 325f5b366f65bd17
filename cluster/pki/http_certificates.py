"""An HTTPS secret holds a certificate chain and its key as PEM, the server's own certificate first."""

import hashlib
import re
import ssl

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from cluster.errors import InvalidArgument
from cluster.pki.private_keys import load_private_key
from cluster.pki.tls_files import load_chain
from cluster.seams import SECOND

MAX_EARLY = 60 * SECOND
"""A new certificate may begin so much later than now: its issuer's clock may be ahead."""
_KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----.+?-----END [A-Z ]*PRIVATE KEY-----", re.DOTALL)
_BLOCK = re.compile(rb"(-----BEGIN ([A-Z0-9 ]{1,40})-----)([^-]*(?:-[^-]+)*)(-----END \2-----)")
_UNREADABLE = (ValueError, TypeError, x509.InvalidVersion, UnsupportedAlgorithm)
_AS_HAPROXY = "DEFAULT:@SECLEVEL=2"  # the level that distributions give OpenSSL
_MAX_CHECKED = 4096
_checked: dict[bytes, x509.Certificate] = {}
"""A check takes milliseconds. Good bundles are known by their digests, so that no key is kept."""


def rewritten(pem: bytes) -> bytes:
    """Return a bundle's PEM blocks as OpenSSL reads them, without whatever surrounds them.

    `cat` joins an END and a BEGIN line if a file lacks its last line end. Editors add indentation, other line
    ends, and in UTF-16 a NUL to each character.
    """
    blocks = _BLOCK.findall(pem.replace(b"\0", b""))
    return b"".join(b"\n".join((begin, *body.split(), end, b"")) for begin, _, body, end in blocks)


def certificate_of(pem: bytes) -> x509.Certificate:
    """Return the server's certificate from a PEM bundle. Raises InvalidArgument if the bundle is unusable."""
    digest = hashlib.sha256(pem).digest()
    if (certificate := _checked.get(digest)) is None:
        if len(_checked) >= _MAX_CHECKED:
            _checked.clear()
        certificate = _checked[digest] = _check(pem)
    return certificate


def _check(pem: bytes) -> x509.Certificate:
    pem = rewritten(pem)
    key = _KEY.search(pem)
    if key is not None and re.search(rb"ENCRYPTED\s", key[0]):
        raise InvalidArgument("its key has a passphrase: take it off with openssl pkey -in KEY -out NEW-FILE")
    try:
        certificate = x509.load_pem_x509_certificates(pem)[0]
        if key is None:
            raise InvalidArgument("it holds no private key: put the certificate and its key into one file")
        if load_private_key(key[0]).public_key() != certificate.public_key():
            raise InvalidArgument("its key does not belong to its first certificate")
    except _UNREADABLE as error:
        raise InvalidArgument(f"it holds no certificate with a key that can be read: {error}") from error
    _check_with_openssl(key[0], pem)
    return certificate


def _check_with_openssl(key: bytes, pem: bytes) -> None:
    """Raise InvalidArgument for a chain that OpenSSL does not serve, such as one with a weak key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(_AS_HAPROXY)
    try:
        # The key that was read comes first, so that OpenSSL finds none that it would ask a password for.
        load_chain(context, key, _KEY.sub(b"", pem))
    except ssl.SSLError as error:
        reason = (error.reason or "it can't read it").lower().replace("_", " ")
        raise InvalidArgument(
            f"OpenSSL refuses it ({reason}): use a chain in PEM whose keys are RSA of 2048 bits or more, or "
            "ECDSA, and whose signatures are by SHA-256 or better"
        ) from error


def time_fault(certificate: x509.Certificate, now: int) -> str:
    """Return why clients refuse the certificate at this Unix time in ns, or ""."""
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if end.timestamp() * SECOND <= now:
        return f"it expired {end:%Y-%m-%d %H:%M} UTC"
    if begin.timestamp() * SECOND > now + MAX_EARLY:
        return f"it is not valid before {begin:%Y-%m-%d %H:%M} UTC"
    return ""


def covers(certificate: x509.Certificate, host: str) -> bool:
    """Return whether the certificate is valid for a host name, or for a wildcard name (`*.`)."""
    return not listed_names(certificate).isdisjoint(covering(host))


def covering(host: str) -> tuple[str, str]:
    """Return the names of which a certificate must list one to be valid for a host name."""
    return host, f"*.{host.partition('.')[2]}"


def listed_names(certificate: x509.Certificate) -> set[str]:
    """Return the host names in a certificate, in lower case."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError):
        return set()
    return {name.lower() for name in names.get_values_for_type(x509.DNSName)}
