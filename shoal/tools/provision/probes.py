"""Tests, on the machines themselves, which addresses of one machine another reaches.

The probes go to the cluster's port, so firewalls treat them as they will treat the join. The answer has a
random word, which tells the machine from a stranger that has the same private address.
"""

import select
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from shoal.tools.provision.network import Reached

_TIMEOUT_SECONDS = 4.0
_MAX_ANSWER = 128


def answer(listener: socket.socket, word: str, until: int) -> None:
    """Tell each caller the word and the caller's address, until the file descriptor `until` is readable."""
    listener.setblocking(False)
    while until not in select.select([listener.fileno(), until], [], [])[0]:
        with suppress(OSError):  # the caller has hung up
            connection, (caller, _) = listener.accept()
            with connection:
                connection.sendall(f"{word} {caller}\n".encode())


def probe(addresses: Sequence[str], port: int, word: str) -> dict[str, Reached]:
    """Return the addresses that answer with the word; without a word, those that accept a connection."""

    def call(address: str) -> Reached | None:
        with suppress(OSError), socket.create_connection((address, port), _TIMEOUT_SECONDS) as connection:
            said, _, seen = (connection.recv(_MAX_ANSWER) if word else b"").decode("latin-1").partition(" ")
            if said == word:
                return Reached(connection.getsockname()[0], seen.strip())
        return None

    with ThreadPoolExecutor(16) as pool:
        results = zip(addresses, pool.map(call, addresses), strict=True)
        return {address: reached for address, reached in results if reached}
