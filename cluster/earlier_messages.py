"""Turns the sentences of earlier releases and of dockerd, which have no field for it, into today's fields.

Only here are Shoal's own messages read. Their wording is frozen as those releases wrote it: add nothing for a
message of today, and change nothing when one is reworded.

Earlier releases in turn read some of today's messages, which must keep these words while they are supported:
those that the tables below name. `tests/unit/released/test_earlier_messages.py` holds them to it.
"""

import re

from cluster.errors import ErrorCode

_RPC_ERROR = re.compile(r"^rpc error: code = \w+ desc = ")
_ERRORS = {
    r"update out of sequence": ErrorCode.OUT_OF_SEQUENCE,
    r"^This node is not a swarm manager\.": ErrorCode.NO_MANAGER_HERE,
    r"^page not found$": ErrorCode.NO_ROUTE,
    r"^Client sent an HTTP request to an HTTPS server": ErrorCode.TLS_ONLY,
    r"access denied": ErrorCode.REGISTRY_DENIED,
    r"services only": ErrorCode.WRONG_MODE,
    r"--update-order stop-first": ErrorCode.NO_ROOM_TO_START_FIRST,
}


def error_code(sent: str | None, message: str) -> str:
    """Return the code that came with an error, or else the one that its message stands for."""
    return sent or next((code for mark, code in _ERRORS.items() if re.search(mark, message)), ErrorCode.OTHER)


def without_rpc_prefix(message: str) -> str:
    """Return a manager's message without what stands before it for programs that know dockerd."""
    return _RPC_ERROR.sub("", message)
