"""The model of DRBD 8.4 keeps this on disk, and compares two copies by it, as drbd_receiver.c does.

Each write goes to a block of its own, so a copy's data is the set of its writes' numbers.
"""

from dataclasses import dataclass, field

JUST_CREATED = 4
FILE_SYSTEM = 0
"""mkfs writes this block."""
SAME, BITMAP, FULL, SPLIT_BRAIN, DISTANT_SPLIT_BRAIN, UNRELATED = 0, 1, 2, 100, -100, -1000
"""`compare` returns one of these. BITMAP and FULL are negative if the other copy is the newer one."""


@dataclass(eq=False)
class Files:
    """The files of a copy survive a loss of power."""

    room: int
    data: set[int] = field(default_factory=set)
    bitmap: set[int] = field(default_factory=set)
    all_bits: bool = False
    active: set[int] = field(default_factory=set)
    """The activity log covers the writes that the peer has not confirmed."""
    current: int = JUST_CREATED
    parted: int = 0
    """The bitmap counts from this generation id."""
    history: tuple[int, int] = (0, 0)
    state: str = "inconsistent"
    """The disk is attached in this state."""
    peer_behind: bool = False
    was_primary: bool = False
    crashed: bool = False

    def new_generation(self, id: int) -> None:
        """Begin a generation that the peer does not have."""
        self.parted, self.current = self.current, id

    def retire_bitmap(self, id: int = 0) -> None:
        """Move the bitmap's id into the history, and give it another."""
        if self.parted:
            self.history = self.parted, self.history[0]
        self.parted = id


def compare(mine: Files, theirs: Files, *, primary: bool, peer_primary: bool) -> int:
    """Say which copy is newer by the generation ids; the numbers are those of the kernel's rules."""
    if JUST_CREATED in (mine.current, theirs.current):  # 10 to 30
        return FULL * ((theirs.current == JUST_CREATED) - (mine.current == JUST_CREATED))
    if mine.current == theirs.current:
        if bool(mine.parted) != bool(theirs.parted):  # 34 to 37: one has missed the end of a resync
            return BITMAP if mine.parted else -BITMAP
        if not (mine.crashed or theirs.crashed):  # 40
            return SAME
        if primary and peer_primary:
            return DISTANT_SPLIT_BRAIN
        return BITMAP if primary or (mine.crashed and not peer_primary) else -BITMAP
    for sign, older, newer in ((-1, mine, theirs), (1, theirs, mine)):
        if older.current == newer.parted:  # 50, 70
            return sign * BITMAP
        if older.current in newer.history:  # 60, 80
            return sign * FULL
    if mine.parted and mine.parted == theirs.parted:  # 90
        return SPLIT_BRAIN
    return DISTANT_SPLIT_BRAIN if set(mine.history) & set(theirs.history) else UNRELATED  # 100
