"""0.1.0 kept no record of what a replicated volume's folder holds, only the generation that it last owned.

After a downgrade to that version, a record that a later one had written may be outdated, too.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from cluster.system.state_files import DamagedFile, json_of, read_state
from worker.migrations.changes import Change, Write
from worker.replicated_volumes.state import State
from worker.replicated_volumes.storage import GENERATION, STATE


def record_replicated_folders(data_root: Path) -> list[Change]:
    """Give each folder that 0.1.0 has owned last a record of that generation."""
    return [change for file in sorted(data_root.glob(f"volumes/*/{GENERATION}")) for change in _of(file)]


def _of(generation: Path) -> Iterator[Change]:
    state = generation.with_name(STATE)
    with suppress(DamagedFile, OSError):  # the volume reports that when it is opened
        record, owned = read_state(state, json_of(State), ""), read_state(generation, int, "") or 0
        owned_later = record is None or generation.stat().st_mtime_ns > state.stat().st_mtime_ns
        if (true := _corrected(record, owned, owned_later=owned_later)) != record:
            yield Write(state, msgspec.json.encode(true))


def _corrected(record: State | None, owned: int, *, owned_later: bool) -> State:
    """Return a folder's state. With `owned_later`, it was `owned` after its record was written."""
    if record is None:
        return State(generation=owned)
    if record.role == "present" and not record.handed_over:
        is_outdated = owned > record.generation or (owned_later and owned != record.generation)
    else:
        is_outdated = owned_later
    return State(generation=owned) if is_outdated else record
