"""Checks of a stack take work in proportion to its size, and give others their turn. Calls are counted."""

import sys
from collections.abc import AsyncIterator, Awaitable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.seams import MILLISECOND
from manager.store.persistent import ABSENT, PersistentMap
from tests.fakes.clock import ManualClock
from tests.unit.api.large_stacks import ANN, WAYS, batch, dry_run, prepare, specs
from tests.unit.api.manager import Api, start

SMALL, LARGE = 10, 50


async def calls(work: Awaitable[None]) -> int:
    """Count the calls of Shoal's functions that read services; the store's maps have their own costs."""
    count = 0

    def note(frame, event: str, _: object) -> None:
        nonlocal count
        count += event == "call" and frame.f_globals.get("__name__", "").startswith(CHECKS)

    sys.setprofile(note)
    try:
        await work
    finally:
        sys.setprofile(None)
    return count


CHECKS = tuple(
    f"manager.{each}"
    for each in ("rbac", "admission", "allocator", "deployments", "orchestrator", "versions", "store.view")
)


async def work_of(shape: str, count: int, quota: bool) -> list[float]:
    """Return the calls for each service, of each way to create a stack, and of a dry run that updates it."""
    api = await start(ManualClock())
    try:
        await prepare(api, quota=quota)
        made = [await calls(way(api, specs(shape, count))) for way in WAYS.values()]
        made.append(await calls(dry_run(api, specs(shape, count, "web:2"))))
    finally:
        await api.client.close()
    return [each / count for each in made]


@pytest.mark.parametrize(
    ("shape", "quota"),
    [
        ("plain", False),
        *((each, True) for each in ("global", "chain", "own volumes", "ports", "paths", "secret")),
    ],
)
async def test_a_service_costs_no_more_in_a_larger_stack(shape: str, quota: bool) -> None:
    small, large = await work_of(shape, SMALL, quota), await work_of(shape, LARGE, quota)
    assert [after < 1.1 * before for before, after in zip(small, large, strict=True)] == [True] * 5, (
        small,
        large,
    )


async def test_a_rollback_that_brings_a_chain_back_does_not_walk_it_for_each_service() -> None:
    async def work(count: int) -> float:
        api = await start(ManualClock())
        try:
            await batch(api, specs("chain", count))
            asked = {"To": str(api.index), "Stack": "shop"}
            await batch(api, specs("plain", count, "web:2"))
            return await calls(api.ok("POST", "/shoal/rollback", asked, **ANN)) / count
        finally:
            await api.client.close()

    assert await work(LARGE) < 1.1 * await work(SMALL)


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    """Its clock stands still, so no count depends on the machine's speed."""
    api = await start(ManualClock())
    yield api
    await api.client.close()


async def test_the_writers_of_a_shared_volume_do_not_all_name_each_other(api: Api) -> None:
    small, large = [await calls(dry_run(api, specs("shared volume", count))) / count for count in (40, 120)]
    assert large < 1.1 * small


@pytest.mark.parametrize("way", ["check", "plan", "dry_run", "listing"])
async def test_others_have_their_turn_after_each_slow_step(api: Api, monkeypatch, way: str) -> None:
    turns, now = [], iter(range(0, 10**15, 5 * MILLISECOND))

    async def take() -> None:
        turns.append(api.manager.store.claims.locked())

    await batch(api, specs("plain", SMALL))
    monkeypatch.setattr(api.manager.clock, "monotonic", lambda: next(now))
    monkeypatch.setattr(api.manager.store.turns, "take", take)
    if way == "listing":
        assert len(await api.ok("GET", "/shoal/history", **ANN)) == SMALL
    else:
        await WAYS[way](api, specs("plain", SMALL, "web:2"))
    assert len(turns) >= SMALL
    assert not any(turns), "no write waits for a plan"


@given(st.lists(st.dictionaries(st.integers(0, 80), st.none() | st.integers(), max_size=50), max_size=8))
def test_a_map_names_each_key_that_has_changed_since_any_version(changes: list[dict]) -> None:
    versions = [PersistentMap[int, list[int]]()]
    for each in changes:
        versions.append(versions[-1].with_changes({k: ABSENT if v is None else [v] for k, v in each.items()}))
    for one in versions:
        for other in versions:
            assert {key for key in range(81) if one.get(key) is not other.get(key)} <= {
                *one.changed_since(other)
            }
