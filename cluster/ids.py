"""Object ids are 25 random characters of base 36, as SwarmKit's are; their order means nothing."""

from cluster.seams import Random

ID_LENGTH = 25
_ALPHABET = "0123456789abcdefghijklmnopqrstuvwxyz"
_PAIRS = tuple(first + second for first in _ALPHABET for second in _ALPHABET)
_PLACES = tuple(1296**power for power in range(ID_LENGTH // 2, -1, -1))


def new_id(rng: Random) -> str:
    """Return a new random identifier (128 bits in base 36, padded to 25 characters)."""
    value = rng.getrandbits(128)
    return "".join([_PAIRS[value // place % 1296] for place in _PLACES])[-ID_LENGTH:]


def new_container_id(rng: Random) -> str:
    """Return a new container identifier: 64 hexadecimal digits."""
    return f"{rng.getrandbits(256):064x}"
