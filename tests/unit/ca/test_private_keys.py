"""Users' private keys load without the costly primality test, and damaged ones are still refused."""

import base64
from collections.abc import Callable

import pytest
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from cluster.errors import InvalidArgument
from cluster.pki.http_certificates import certificate_of
from cluster.pki.private_keys import load_private_key
from cluster.pki.root_ca import load_key
from tests.support.certificates import certificate

KEY = rsa.generate_private_key(65537, 2048)
DER = KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())


def damaged(position: int) -> bytes:
    """Return KEY as PEM, with one bit changed in this byte."""
    der = bytearray(DER)
    der[position] ^= 0x10
    return b"-----BEGIN PRIVATE KEY-----\n" + base64.encodebytes(der) + b"-----END PRIVATE KEY-----\n"


def inside(number: int) -> int:
    """Return the position of the middle of one of KEY's numbers."""
    encoded = number.to_bytes((number.bit_length() + 7) // 8)
    return DER.index(encoded) + len(encoded) // 2


@pytest.mark.parametrize(
    ("make", "form"),
    [
        (lambda: KEY, PrivateFormat.PKCS8),
        (lambda: KEY, PrivateFormat.TraditionalOpenSSL),
        (lambda: rsa.generate_private_key(3, 2048), PrivateFormat.PKCS8),
        (lambda: ec.generate_private_key(ec.SECP256R1()), PrivateFormat.TraditionalOpenSSL),
        (ed25519.Ed25519PrivateKey.generate, PrivateFormat.PKCS8),
    ],
    ids=["rsa", "rsa-pkcs1", "rsa-exponent-3", "ecdsa", "ed25519"],
)
def test_an_intact_key_loads(make: Callable, form: PrivateFormat) -> None:
    key = make()
    loaded = load_private_key(key.private_bytes(Encoding.PEM, form, NoEncryption()))
    assert loaded.public_key() == key.public_key()


def test_damage_to_any_byte_of_an_rsa_key_is_refused() -> None:
    first_number = DER.index(KEY.public_key().public_numbers().n.to_bytes(256))
    for position in range(first_number, len(DER)):
        with pytest.raises((ValueError, UnsupportedAlgorithm)):
            load_private_key(damaged(position))


@pytest.mark.parametrize("number", ["p", "q", "d", "dmp1", "dmq1", "iqmp"])
def test_a_damaged_key_is_refused_for_https_and_for_the_ca_as_by_the_full_validation(number: str) -> None:
    pem = damaged(inside(getattr(KEY.private_numbers(), number)))
    with pytest.raises(ValueError, match="Invalid private key"):
        serialization.load_pem_private_key(pem, None)
    chain = certificate("shop.example.org", 1_700_000_000 * 10**9, key=KEY).partition("-----BEGIN PRIVATE")[0]
    with pytest.raises(InvalidArgument, match="the RSA key is damaged"):
        certificate_of(chain.encode() + pem)
    with pytest.raises(InvalidArgument, match="the RSA key is damaged"):
        load_key(pem)
