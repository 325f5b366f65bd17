"""Loads the private keys that users supply, quickly enough for a manager's event loop.

cryptography's own validation of an RSA key tests its factors for primality, which takes a tenth of a second
or more for 4096 bits. A leader that reads several such keys in a row would miss its Raft heartbeats. Damage
to a key file breaks the equations between the key's numbers (RFC 8017, section 3.2), so those are checked.
"""

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key


def load_private_key(pem: bytes) -> PrivateKeyTypes:
    """Load a key that has no passphrase. Raises ValueError, TypeError, UnsupportedAlgorithm."""
    key = load_pem_private_key(pem, password=None, unsafe_skip_rsa_key_validation=True)
    if isinstance(key, rsa.RSAPrivateKey) and not _is_consistent(key.private_numbers()):
        raise ValueError("the RSA key is damaged")
    return key


def _is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    p, q, public = key.p, key.q, key.public_numbers
    if min(p, q, public.e) < 3 or p * q != public.n or public.n % 2 == 0:
        return False
    return (
        key.dmp1 == key.d % (p - 1)
        and key.dmq1 == key.d % (q - 1)
        and public.e * key.dmp1 % (p - 1) == 1
        and public.e * key.dmq1 % (q - 1) == 1
        and key.iqmp < p
        and key.iqmp * q % p == 1
    )
