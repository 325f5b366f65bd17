"""Defines membership changes as log entries, and learners, which can't vote yet."""

from dataclasses import dataclass
from typing import Literal

import msgspec

from manager.raft.delivery import Waiter
from manager.raft.peers.peer import Peer

REGULAR, NO_OP, MEMBER = b"\0", b"\1", b"\2"
"""These are the first bytes of log entries, as pysyncobj numbers them."""


class Change(msgspec.Struct, array_like=True, frozen=True):
    """A change adds, removes or readdresses one voting member, or (force) makes it the only one."""

    kind: Literal["add", "rem", "move", "force"]
    node_id: str
    address: str
    before: str = ""
    """For a move, this is the previous address."""
    generation: int = 0
    """For a forced new cluster, this counts them so far. Members of an earlier one are left behind."""

    def command(self) -> bytes:
        """Encode the change as a log entry."""
        return MEMBER + msgspec.msgpack.encode(self)

    def apply_to(self, members: dict[str, str]) -> dict[str, str]:
        """Return the members after this change."""
        changed = dict(members)
        if self.kind == "add":
            changed.setdefault(self.node_id, self.address)
        elif self.kind == "rem":
            changed.pop(self.node_id, None)
        elif self.kind == "force":
            changed = {self.node_id: self.address}
        elif self.node_id in changed:
            changed[self.node_id] = self.address
        return changed


def parse_change(command: bytes) -> Change | None:
    """Return the membership change in a log entry, or None for any other entry."""
    if command[:1] != MEMBER:
        return None
    return msgspec.msgpack.decode(command[1:], type=Change)


@dataclass(slots=True)
class Learner:
    """A learner receives the log until it is close enough to vote without stalling the others."""

    peer: Peer
    waiter: Waiter
    deadline: int


@dataclass(slots=True)
class Move:
    """A move is a member's new address, at which it must answer before the others are told."""

    peer: Peer
    waiter: Waiter
    deadline: int
