"""Turns the sentences of earlier releases and of dockerd, which have no field for it, into today's fields.

Only here are Shoal's own messages read. Their wording is frozen as those releases wrote it: add nothing for a
message of today, and change nothing when one is reworded.

Earlier releases in turn read today's messages. While they are supported, today's keep the words that are
named here, except those for `without_output`, and a plan keeps " would stay as it is: ".
"""

import re
from collections.abc import Mapping
from typing import Any

from cluster.errors import ErrorCode
from cluster.states import TaskReason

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
_TASK_MESSAGES = {
    r"^waited for$": TaskReason.AWAITED,
    r"^finished before it was healthy$": TaskReason.NEVER_HEALTHY,
    r"^its machine stops$": TaskReason.MACHINE_STOPS,
    r"^started with its memory": TaskReason.CONNECTIONS_LOST,
}
_TASK_ERRORS = {
    r"^waits for ": TaskReason.DEPENDENCY,
    r"^task: non-zero exit \(\d+\)$": TaskReason.EXIT_CODE,
    r"^task: non-zero exit \(\d+\): out of memory$": TaskReason.OUT_OF_MEMORY,
    r"No such image": TaskReason.NO_IMAGE,
    r"is in use by": TaskReason.PORT_IN_USE,
}


def _lookup(table: Mapping[str, str], text: str) -> str:
    return next((value for pattern, value in table.items() if re.search(pattern, text)), "") if text else ""


def error_code(sent: str | None, message: str) -> str:
    """Return the code that came with an error, or else the one that its message stands for."""
    return sent or _lookup(_ERRORS, message) or ErrorCode.OTHER


def cause(sent: str | None, message: str) -> str:
    """Return the refusal of a start-first update without its advice."""
    return sent or message.partition(". Update with stop-first")[0]


def topic(sentence: str) -> tuple[str, str]:
    """Return the topic of a plan's sentence, and the service that it is about."""
    if not sentence.startswith("Service "):
        return "nothing" if sentence == "Nothing would change." else "other", ""
    return "stays" if " would stay as it is: " in sentence else "service", sentence.split()[1].removesuffix(
        ":"
    )


def notable(differences: list[str]) -> list[str]:
    """Return a revision's differences without those in the records of restarts."""
    return [line for line in differences if not re.search(r"io\.shoal\.stack\.(revision|seen\.)", line)]


def without_rpc_prefix(message: str) -> str:
    """Return a manager's message without what stands before it for programs that know dockerd."""
    return _RPC_ERROR.sub("", message)


def task_reason(message: str, error: str) -> str:
    """Return the `TaskReason` of a status that has none."""
    return _lookup(_TASK_MESSAGES, message) or _lookup(_TASK_ERRORS, error)


def reason_in(status: Mapping[str, Any]) -> str:
    """Return the `TaskReason` of a task's `Status` in the API."""
    return status.get("Reason") or task_reason(status.get("Message", ""), status.get("Err", ""))


def blocked_port(detail: str) -> str:
    """Return the port, as "4789/udp", that a node's finding about its firewall names, or ""."""
    return match[1] if (match := re.search(r"\((\d+/\w+)\)", detail)) else ""
