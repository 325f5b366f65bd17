"""Encrypts and decrypts with NaCl's secretbox (XSalsa20 and Poly1305), as SwarmKit does."""

from nacl.exceptions import CryptoError
from nacl.secret import SecretBox


def opened(key: bytes, nonce: bytes, box: bytes) -> bytes | None:
    """Decrypt a message. Return None if the key is wrong or the ciphertext is damaged."""
    try:
        return SecretBox(key).decrypt(box, nonce)
    except CryptoError:
        return None
