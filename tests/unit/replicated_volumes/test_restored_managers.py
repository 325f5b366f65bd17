"""Managers from a backup don't know that a volume has moved: no task starts empty or on old data for that."""

import asyncio
import os
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition
from cluster.extensions.failover import NEVER
from cluster.objects import Node as ClusterNode
from cluster.objects import ReplicatedVolume, Service, SetAside
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.volumes.leases import Held
from cluster.volumes.replicated import CopyAssignment, CopyAssignments, Disown, Folder, Replace, Verdict
from manager.backup.restore import _mark_nodes_unknown
from manager.replicated_volumes import decide, operations, outage
from manager.replicated_volumes.copies import by_hand
from manager.replicated_volumes.leases import renewed
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import volume_problems
from tests.fakes.clock import ManualClock
from tests.unit.replicated_volumes.leader import Leader
from worker.replicated_volumes.assignments import AssignedCopies
from worker.replicated_volumes.copying.pipes import CopyFailed
from worker.replicated_volumes.local import LocalVolumes
from worker.replicated_volumes.ownership import Ownership
from worker.replicated_volumes.receiver import CopyReceiver
from worker.replicated_volumes.state import State, replaceable
from worker.volumes.store import VolumeStore


class Node:
    """A node whose managers know generation 1 of the volume `data`."""

    def __init__(self, folder: Path) -> None:
        me: Any = self
        runtime: Any = SimpleNamespace()
        self.clock, self.listed, self.present = ManualClock(), False, True
        self.handed_over = 0
        self.local = LocalVolumes(VolumeStore(folder, self.clock, Random(1)), runtime)
        self.gate = Ownership(self.local, me, me, None)
        self.disowned = []
        self.taking = CopyReceiver(self.local, me, self.clock, lambda: None)

    def forget(self, name: str) -> None:
        pass

    async def ask(
        self, path: str, said: object, *_: object, patient: bool = True
    ) -> Verdict | CopyAssignments:
        if path == "/disown":
            self.disowned.append(said)
        if path == "/duties":
            return CopyAssignments((CopyAssignment("data", generation=1, owner="away", lost_at=1),))
        return Verdict(generation=1, listed=self.listed, handed_over=self.handed_over)

    async def acquire(self, name: str) -> None:
        pass

    async def has(self, state: State):
        contents = await self.local.create("data", {})
        (contents.data / "row").write_text("1")
        contents.note(state)
        return contents


def test_a_volume_without_copies_is_known_to_have_had_data() -> None:
    volume = ReplicatedVolume(id="data", most_copies=0).owned_by("a")
    assert not renewed(volume, 0, Held("data", 1, 0, 0)).had_data
    used = renewed(volume, 0, Held("data", 1, 0, 0, storage="image"))
    assert used.had_data
    assert renewed(used, 0, Held("data", 1, 0, 0)).had_data, "also when its folder is gone"


@pytest.mark.parametrize("state", [State("copy", 2), State("present", 1)])
async def test_the_former_owner_never_goes_on_from_old_data_unasked(tmp_path: Path, state: State) -> None:
    node = Node(tmp_path)
    contents, node.handed_over = await node.has(state), 1
    os.utime(contents.data / "row", ns=(0, 5))
    if state.role == "present":
        await node.taking.make_way("data", 1)
    for _ in range(2):
        with pytest.raises(Conflict, match="has moved since the managers' backup"):
            await node.gate.own("data", 1, has_copies=True)
        await node.clock.advance(3600 * SECOND)
    assert node.disowned[0] == Disown("data", 1, copy_at=5)
    await node.gate.own("data", 3, has_copies=True)  # a user has failed over to it
    assert contents.state == State("present", 3)


async def disowned_volume():
    leader = await Leader().begin()
    said = Disown("data", leader.volume.generation, copy_at=5)
    return leader.store.view(), decide.disowned(leader.volume, "a", said, 9)


async def test_only_a_user_replaces_data_whose_node_is_unknown() -> None:
    view, volume = await disowned_volume()
    now = 1000 * SECOND
    assert outage.wait(volume) == NEVER
    assert "shoal volume failover --force data" in outage.blocked(view.by_id(ClusterNode), volume)
    with pytest.raises(FailedPrecondition, match="add --force"):
        by_hand(view, volume, "a", "ann", now, force=False)
    with pytest.raises(Conflict, match="add --force"):
        operations.replaced(view, volume, Replace("data", ticket=""), "b", now)
    after = by_hand(view, volume, "a", "ann", now, force=True)
    assert [(each.copy_at, each.acknowledged_at) for each in after.failovers] == [(5, 0)]
    late = operations.reported(view, after, Folder("data", True, owned=volume.generation + 2), "b")
    assert (late.node_id, late.ahead) == ("a", {}), "the data of a node that joins now is overtaken"


async def test_the_unknown_owner_goes_on_when_it_joins() -> None:
    view, volume = await disowned_volume()
    after = operations.reported(view, volume, Folder("data", True, owned=volume.generation + 1), "b")
    assert (after.node_id, after.failovers) == ("b", ())
    assert decide.disowned(after, "a", Disown("data", volume.generation), 9) == after


async def test_a_copy_whose_image_is_gone_is_made_anew(tmp_path: Path) -> None:
    contents = await Node(tmp_path).has(State("copy", 1))
    (contents.data.parent / "disk").mkdir()
    contents.open(idle=True)
    assert contents.state.role == "blank"
    assert not (contents.data.parent / "disk").exists()


async def test_newer_data_stays_in_place_for_a_time_and_is_then_set_aside(tmp_path: Path) -> None:
    node = Node(tmp_path)
    contents = await node.has(State("present", 2))
    with pytest.raises(CopyFailed, match="newer than"):
        await node.taking.make_way("data", 1)
    assert (contents.data / "row").exists()
    await node.clock.advance(120 * SECOND)
    await node.taking.make_way("data", 1)
    assert contents.is_empty() is True
    assert len(contents.set_aside()) == 1


async def test_data_that_a_cancelled_duty_has_set_aside_is_reported(tmp_path, monkeypatch, caplog) -> None:
    node, changed, loop = Node(tmp_path), asyncio.Event(), asyncio.get_running_loop()
    contents = await node.has(State("present", 1))
    swap = contents.swap

    def interrupted(*arguments):
        loop.call_soon_threadsafe(duty.cancel)
        return swap(*arguments)

    monkeypatch.setattr(contents, "swap", interrupted)
    duty = asyncio.create_task(CopyReceiver(node.local, node, node.clock, changed.set).make_way("data", 1))
    with pytest.raises(asyncio.CancelledError):
        await duty
    assert len(contents.set_aside()) == 1
    assert changed.is_set()
    assert "is set aside" in caplog.text


@pytest.mark.parametrize(("listed", "set_aside"), [(False, 1), (True, 0)])
async def test_newer_data_is_shown_while_the_owner_is_away(
    tmp_path: Path, listed: bool, set_aside: int
) -> None:
    node: Any = Node(tmp_path)
    node.listed, contents = listed, await node.has(State("present", 2))
    duties = AssignedCopies(node.local, node, node.taking, node.clock)
    await duties.fetch()
    async with asyncio.timeout(20):
        while not contents.state.released:
            await node.clock.advance(60 * SECOND)
            await asyncio.sleep(0.01)
    await duties.stop()
    assert (len(contents.set_aside()), contents.is_empty()) == (set_aside, not listed)


async def unused_volume():
    leader = await Leader().begin()
    await leader.store.update(lambda tx: tx.delete(Service, "db"))
    return leader.store.view(), replace(leader.volume, task_id="")


async def test_newer_data_is_a_problem_at_once_and_is_not_removed_unasked() -> None:
    view, volume = await unused_volume()
    newer = Folder("data", True, owned=volume.generation + 2)
    volume = operations.reported(view, volume, newer, "c")
    assert "newer-data" in [short_name(each.kind) for each in volume_problems(view, [volume], 0)]
    with pytest.raises(Conflict, match="has newer data"):
        operations.removed(view, volume, "a", force=False)
    gone = operations.removed(view, volume, "a", force=True)
    assert operations.reported(view, gone, newer, "c") == gone
    assert decide.assignment(view, gone, "c").generation > newer.owned, "so the node removes it"
    assert not operations.reported(view, volume, Folder("data", blank=True), "c").ahead


@pytest.mark.parametrize(("moves", "returns"), [(0, False), (1, True), (2, True)])
async def test_a_removed_volume_returns_with_data_that_nobody_knew_of(moves: int, returns: bool) -> None:
    view, volume = await unused_volume()
    gone = operations.removed(view, volume, "a", force=False)
    after = operations.reported(view, gone, Folder("data", True, owned=volume.generation + moves), "c")
    assert (operations.exists(after), after.node_id) == (returns, "c" if returns else "")


async def test_set_aside_data_tells_when_it_was_last_written(tmp_path: Path) -> None:
    node = Node(tmp_path)
    contents = await node.has(State("present", 1))
    os.utime(contents.data / "row", ns=(0, 5 * SECOND))
    await node.taking.make_way("data", 1)
    assert [each.modified for each in contents.set_aside()] == [5 * SECOND]


async def test_a_refusal_to_remove_names_all_data_that_is_nowhere_else() -> None:
    view, volume = await unused_volume()
    volume = by_hand(view, volume, "b", "ann", 9, force=True)
    with pytest.raises(Conflict, match="has writes that were lost in a failover"):
        operations.removed(view, volume, "b", force=False)
    volume = replace(volume, ahead={"c": 99}, set_aside=(SetAside(id="x", node_id="a"),))
    with pytest.raises(Conflict, match="has newer data; it has data that was set aside"):
        operations.removed(view, volume, "b", force=False)


async def test_no_other_node_takes_a_volume_from_a_running_container() -> None:
    view, volume = await unused_volume()
    volume = renewed(volume, 0, Held("data", volume.generation, in_use=True))
    with pytest.raises(Conflict, match="in use by a container on"):
        operations.removed(view, volume, "b", force=True)
    with pytest.raises(Conflict, match="in use by a container on"):
        operations.replaced(view, volume, Replace("data", ticket="", force=True), "b", 9)
    assert operations.removed(view, volume, "a", force=False).removed, "that node looks for itself"


async def test_data_from_outside_any_cluster_is_set_aside(tmp_path: Path) -> None:
    node = Node(tmp_path)
    contents = await node.has(State("present", 0))
    await node.taking.make_way("data", 1)
    assert len(contents.set_aside()) == 1


@pytest.mark.parametrize("moves", [0, 1, 2, 3])
async def test_a_new_volume_of_the_name_replaces_only_data_that_its_remover_knew_of(
    tmp_path: Path, moves: int
) -> None:
    view, volume = await unused_volume()
    anew = decide.begun(operations.removed(view, volume, "a", force=False), "c")
    state = State("present", volume.generation + moves)
    assert replaceable(state, decide.verdict(anew, "b")) == (moves == 0)
    node = Node(tmp_path)  # or the new volume begins on that very node
    contents = await node.has(state)
    await node.gate.own("data", anew.generation, empty=True)
    assert contents.is_empty() == (moves == 0)


async def test_no_copy_takes_over_unasked_once_newer_data_was_seen() -> None:
    leader = await Leader().begin()
    await leader.set("a", NodeState.DOWN)
    view, volume = leader.store.view(), leader.volume
    volume = operations.reported(view, volume, Folder("data", True, owned=volume.generation + 1), "c")
    kept = SetAside(id="x", reason="overtaken", modified=2**62)
    volume = operations.reported(view, volume, Folder("data", set_aside=(kept,), blank=True), "c")
    assert outage.wait(volume) == NEVER
    assert "`shoal restore set-aside --force data x`" in outage.blocked(view.by_id(ClusterNode), volume)


async def test_a_failover_from_an_unknown_node_does_not_let_a_removal_take_its_data() -> None:
    view, volume = await unused_volume()
    late = Folder("data", True, owned=volume.generation + 1)
    volume = decide.disowned(volume, "a", Disown("data", volume.generation, copy_at=5), 9)
    volume = by_hand(view, volume, "a", "ann", 1000 * SECOND, force=True)
    with pytest.raises(Conflict, match="a node that has not joined may have writes"):
        operations.removed(view, volume, "a", force=False)
    gone = operations.removed(view, volume, "a", force=True)
    assert operations.reported(view, gone, late, "b").node_id == "b"
    anew = operations.reported(view, decide.begun(gone, "a"), late, "b")
    assert not replaceable(State("present", late.owned), decide.verdict(anew, "b"))


@pytest.mark.parametrize("how", ["failover", "restore"])
async def test_data_that_replaces_that_of_a_lost_owner_takes_no_generation_of_another_node(how: str) -> None:
    """Nobody can say that the volume has moved if its former node is lost, too."""
    leader = await Leader().begin()
    await leader.store.update(lambda tx: tx.delete(Service, "db"))
    await leader.set("a", NodeState.DOWN)
    view, volume, now = leader.store.view(), replace(leader.volume, task_id=""), 1000 * SECOND
    late = Folder("data", True, owned=volume.generation + 1)
    if how == "failover":
        volume = by_hand(view, volume, "b", "ann", now, force=True)
    else:
        volume = operations.replaced(
            view, volume, Replace("data", ticket="", force=True, commit=True), "b", now
        )[0]
    gone = operations.removed(view, volume, "b", force=True)
    assert operations.reported(view, gone, late, "c").node_id == "c"
    assert operations.reported(view, gone, Folder("data", True, owned=late.owned - 1), "c").removed


async def test_a_node_whose_first_copy_has_just_begun_is_told_to_remove_it() -> None:
    view, volume = await unused_volume()
    gone = decide.removed(replace(volume, folders=("a",), receivers=("b",), copies=()))
    assert decide.assignment(view, gone, "b").removed


@pytest.mark.parametrize("marked", [True, False])
async def test_the_copy_on_the_restored_manager_s_machine_stays_and_can_take_over(marked: bool) -> None:
    """The backup says that a and b are up; c is b's machine under a new id."""
    leader = await Leader().begin()

    def restored(tx: Any) -> None:
        _mark_nodes_unknown(tx)
        for name, state in (("b", tx.get(ClusterNode, "b").status.state), ("c", NodeState.READY)):
            node = tx.get(ClusterNode, name)
            tx.update(replace(node, status=replace(node.status, state=state, address="192.0.2.99")))

    await leader.store.update(restored)
    view = leader.store.view()
    volume = operations.reported(view, leader.volume, Folder("data", present=not marked), "c")
    assert not decide.assignment(view, volume, "c").removed
    assert marked or not replaceable(State(), decide.verdict(volume, "c"))
    assert by_hand(view, volume, "" if marked else "c", "ann", 9, force=True).node_id == "c"


async def test_a_new_volume_spares_an_earlier_release_s_data_that_no_remover_knew_of(tmp_path: Path) -> None:
    node = Node(tmp_path)
    contents = await node.has(State(generation=4))
    await node.gate.own("data", 5, empty=True)
    assert not contents.is_empty()
