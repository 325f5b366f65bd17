"""dockerd sends no code with an error, so its sentences are read here."""

import re

from cluster.errors import ErrorCode

_RPC_ERROR = re.compile(r"^rpc error: code = \w+ desc = ")
_ERRORS = {
    r"update out of sequence": ErrorCode.OUT_OF_SEQUENCE,
    r"^This node is not a swarm manager\.": ErrorCode.NO_MANAGER_HERE,
    r"^page not found$": ErrorCode.NO_ROUTE,
    r"^Client sent an HTTP request to an HTTPS server": ErrorCode.TLS_ONLY,
    r"access denied": ErrorCode.REGISTRY_DENIED,
}


def error_code(sent: str | None, message: str) -> str:
    """Return the code that came with an error, or else the one that its message stands for."""
    codes = (code for pattern, code in _ERRORS.items() if re.search(pattern, message))
    return sent or next(codes, ErrorCode.OTHER)


def without_rpc_prefix(message: str) -> str:
    """Return a manager's message without what stands before it for programs that know dockerd."""
    return _RPC_ERROR.sub("", message)
