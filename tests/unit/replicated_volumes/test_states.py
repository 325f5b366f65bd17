"""Phases and roles follow from a volume's record, and only the transitions of the table are legal."""

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import LeftBehind, Mirror, ReplicatedVolume, VolumeCopy
from cluster.states import NodeState
from cluster.volumes import calls
from cluster.volumes.replicated import Replace
from manager.audit.volumes import failover_text
from manager.replicated_volumes import operations
from manager.replicated_volumes.checker import illegal
from manager.replicated_volumes.failover import failed_over, taken_over
from manager.replicated_volumes.states import Phase, ReplicaRole, contradiction, phase, role
from manager.rpc.storage.replicated_volumes import HANDLERS
from manager.store import View
from tests.unit.api.replicated import FAILOVER
from tests.unit.replicated_volumes.leader import MINUTE, Leader
from tests.unit.replicated_volumes.volumes import node

NODES = {name: node(name) for name in "abc"}
COPY = VolumeCopy(node_id="b", at=1)
ASYNC = ReplicatedVolume(
    id="data", node_id="a", generation=3, delay=MINUTE, leased=MINUTE, folders=("a", "b"), copies=(COPY,)
)
MIRROR = Mirror(size=1, minor=1, rebuild_after=1, secondary="b", in_sync=True, formatted=True)
SYNC = replace(ASYNC, copies=(), leased=0, sync=MIRROR)
OVERDUE = {"lost_at": 7, "waited": 7}


def mirrored(**fields: object) -> ReplicatedVolume:
    return replace(SYNC, sync=replace(MIRROR, **fields))


async def test_a_failover_goes_through_its_phases() -> None:
    leader = await Leader().begin()

    def states() -> tuple[Phase, ReplicaRole, ReplicaRole]:
        volume = leader.volume
        return phase(volume), role(volume, "a"), role(volume, "b")

    assert states() == (Phase.SERVING, ReplicaRole.OWNER, ReplicaRole.COPY)
    await leader.set("a", NodeState.DOWN)
    assert states() == (Phase.OWNER_DOWN, ReplicaRole.OWNER, ReplicaRole.COPY)
    await leader.after(5 * MINUTE)
    assert states() == (Phase.OVERDUE, ReplicaRole.OWNER, ReplicaRole.COPY)
    await leader.release()
    assert states() == (Phase.SERVING, ReplicaRole.OVERTAKEN, ReplicaRole.OWNER)


@pytest.mark.parametrize(
    ("volume", "expected", "of_b"),
    [
        (ReplicatedVolume(id="data"), Phase.ABSENT, ReplicaRole.NONE),
        (ReplicatedVolume(id="data", removed=True, folders=("b",)), Phase.REMOVED, ReplicaRole.SPARE),
        (replace(ASYNC, node_id="unknown", lost_at=7, leased=0), Phase.OWNER_UNKNOWN, ReplicaRole.COPY),
        (replace(ASYNC, lost_at=7, leased=0), Phase.OWNER_DOWN, ReplicaRole.RELEASED),
        (replace(ASYNC, copies=(replace(COPY, released=6),), **OVERDUE), Phase.OVERDUE, ReplicaRole.COPY),
        (replace(ASYNC, copies=(), receivers=("b",), unfinished="x"), Phase.FILLING, ReplicaRole.RECEIVING),
        (replace(SYNC, lost_at=7, delay=0), Phase.OVERDUE, ReplicaRole.IN_SYNC),
        (mirrored(formatted=False, in_sync=False), Phase.CREATING, ReplicaRole.OUTDATED),
        (mirrored(unheard=("a",)), Phase.UNCONFIRMED, ReplicaRole.OUTDATED),
        (mirrored(unusable=("a", "b")), Phase.OWNER_FAILED, ReplicaRole.FAILED),
        (mirrored(failover_by="ann"), Phase.FAILOVER_ASKED, ReplicaRole.IN_SYNC),
    ],
)
def test_phase_and_role_follow_from_the_record(
    volume: ReplicatedVolume, expected: Phase, of_b: ReplicaRole
) -> None:
    assert (phase(volume), role(volume, "b"), contradiction(volume)) == (expected, of_b, "")


@pytest.mark.parametrize(
    ("volume", "why"),
    [
        (replace(ASYNC, left_behind=(LeftBehind(node_id="b", at=1),)), "two roles"),
        (replace(ASYNC, removed=True), "is removed"),
        (replace(ASYNC, node_id=""), "no owner"),
        (replace(ASYNC, lost_at=8, waited=7), "another outage"),
        (replace(ASYNC, node_id="unknown", **OVERDUE), "not known"),
        (replace(SYNC, receivers=("c",)), "both a mirror"),
        (mirrored(secondary=""), "without a secondary"),
        (mirrored(outdated_at=1), "in sync and outdated"),
    ],
)
def test_some_combinations_of_fields_are_illegal(volume: ReplicatedVolume, why: str) -> None:
    assert why in contradiction(volume)


def test_a_copy_takes_over_unasked_only_when_released_and_overdue() -> None:
    def judged(volume: ReplicatedVolume, by: str = "", **more: object) -> str:
        return illegal(volume, replace(failed_over(NODES, volume, COPY, by, 9), **more))

    released = replace(ASYNC, copies=(replace(COPY, released=7),), **OVERDUE)
    assert judged(released) == judged(ASYNC, "ann") == ""
    assert "OWNER_DOWN to SERVING" in judged(replace(released, waited=0))
    assert "that was COPY" in judged(replace(ASYNC, **OVERDUE))
    assert "that is SPARE" in judged(released, overtaken=())
    assert "generation" in judged(released, generation=3)
    assert "SERVING to OVERDUE" in illegal(ASYNC, replace(ASYNC, **OVERDUE))


def test_a_secondary_takes_over_only_when_in_sync_and_overdue() -> None:
    overdue, outdated = replace(SYNC, **OVERDUE), replace(mirrored(in_sync=False), **OVERDUE)
    assert illegal(overdue, taken_over(overdue, 9)) == ""
    assert "SERVING to SERVING" in illegal(SYNC, taken_over(SYNC, 9))
    assert "that was OUTDATED" in illegal(outdated, taken_over(outdated, 9))
    assert "from NONE to IN_SYNC" in illegal(SYNC, mirrored(secondary="c"))


def test_each_call_has_its_handler() -> None:
    declared = {each.path for each in vars(calls).values() if isinstance(each, calls.Call)}
    assert HANDLERS.keys() == declared - {calls.MOVING.path, calls.ARRIVED.path}


@pytest.mark.parametrize("lost_at", [0, FAILOVER.copy_at - 1, FAILOVER.at + 1])
def test_without_a_loss_of_the_node_in_between_the_whole_span_is_missing(lost_at: int) -> None:
    assert failover_text(replace(FAILOVER, lost_at=lost_at)).endswith("12:05:42 UTC (5m42s) is missing")


def test_no_import_takes_the_record_of_a_sync_volume_that_is_being_removed():
    leaving = ReplicatedVolume(
        id="db", removed=True, folders=("n2",), sync=Mirror(size=1, minor=1, rebuild_after=1)
    )
    with pytest.raises(Conflict, match="is being removed"):
        operations.replaced(View.empty(), leaving, Replace("db", ticket="", commit=True), "n1", 0)
