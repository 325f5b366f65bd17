"""An owner's lease is never cut short by a late answer, and no container starts without it."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.seams import SECOND
from cluster.volumes.leases import Grant, Holder, Leases
from cluster.volumes.replicated import DRIVER
from tests.fakes.clock import ManualClock
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.state import State

GRANT = Grant("data", 1, 10 * SECOND, holders=(Holder("two"),))


class Owner:
    """A node with the volume `data`; it stands in for its own disk, watchdog and managers, too."""

    present = True

    def __init__(self) -> None:
        self.clock, self.answer, self.answering = ManualClock(), Leases((GRANT,)), asyncio.Event()
        self.answering.set()
        self.deadlines: list[int | None] = []
        """Those that the watchdog was given; None: it was told to kill nobody."""
        local: Any = SimpleNamespace(
            is_sync=lambda name: False,
            driver=lambda name: DRIVER,
            running=lambda name: [],
            standalone=lambda name: [],
            groups=lambda ids: [Path("container")],
            store=SimpleNamespace(users=lambda name: {"container"}, refilling=set(), unsettled=set()),
            contents=lambda name: SimpleNamespace(
                error=str, storage="", state=State(), capacity=0, last_size=-1, limit=lambda capacity: None
            ),
            starts=Counter(),
            open=lambda name: asyncio.sleep(0),
        )
        me: Any = self
        self.leases = VolumeLeases(local, me, me, self.clock)
        self.gate = Ownership(local, me, self.leases, None)

    async def ask(self, *_: object, patient: bool) -> Leases:
        await self.answering.wait()
        return self.answer

    async def promise(self, *_: object) -> None:
        pass

    def resume(self) -> list[bytes]:
        return []

    def arm(self, action: str, name: str, until: int, *_: object) -> None:
        self.deadlines.append(until)

    def disarm(self, action: str, name: str) -> None:
        self.deadlines.append(None)


@pytest.fixture
async def owner() -> AsyncIterator[Owner]:
    found = Owner()
    await found.leases.acquire("data")
    renewing = asyncio.create_task(found.leases.run())
    yield found
    renewing.cancel()
    await asyncio.gather(renewing, return_exceptions=True)


@pytest.mark.parametrize("grant", [GRANT, replace(GRANT, holders=(Holder("three"), Holder("two")))])
async def test_a_late_grant_does_not_undo_the_promises_since(owner: Owner, grant: Grant) -> None:
    owner.answering.clear()
    await owner.clock.advance(12 * SECOND)
    owner.answer, owner.deadlines = Leases((grant,)), []
    owner.answering.set()
    await owner.clock.advance(0)
    assert owner.deadlines
    assert all(each is not None and each > owner.clock.monotonic() for each in owner.deadlines)
    assert owner.leases.holders("data") == {each.node_id for each in grant.holders}


async def test_the_watchdog_minds_a_container_that_is_still_starting(owner: Owner) -> None:
    async with owner.gate.starting(["data"], own=["data"]):
        owner.answer = Leases(lost=("data",))
        await owner.clock.advance(5 * SECOND)
        assert owner.deadlines[-1] == 0
    await owner.clock.advance(5 * SECOND)
    assert owner.deadlines[-1] is None


async def test_no_task_starts_on_a_volume_that_was_lost_since_it_was_taken(owner: Owner) -> None:
    owner.answer = Leases(lost=("data",))
    await owner.clock.advance(5 * SECOND)
    with pytest.raises(Conflict, match="has run out"):
        async with owner.gate.starting(["data"], own=["data"]):
            pass
