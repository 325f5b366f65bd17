"""Managers and nodes exchange these messages about the moves of local volumes (`manager.data_moves`)."""

import msgspec

from cluster.objects.data_claim import DataMark
from cluster.objects.data_move import MovePhase


class MoveOrder(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node takes part in this phase of a move: as the target if it has a `source_id`, else as the source.

    `attempt` is the move's `since`. The source is reached at `address`, once it has opened its port.
    """

    move_id: str
    attempt: int
    phase: MovePhase
    volumes: tuple[str, ...]
    source_id: str = ""
    address: str = ""
    marks: dict[str, DataMark] = {}
    """The target gives each volume its mark as it installs the copy."""


class MoveReport(msgspec.Struct, frozen=True):
    """A node is `done` with an order, has an `error`, or has come so far. `blocks`: no target would help."""

    order: MoveOrder
    done: bool = False
    error: str = ""
    blocks: bool = False
    copied: int = 0
    size: int = 0
