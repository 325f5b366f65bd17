"""A volume that is newer than the managers' backup goes on with its newest data, whoever reports first."""

from itertools import permutations

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Node, NodeStatus, ReplicatedVolume
from cluster.objects.replicated_volume import ReplicatedData
from cluster.seams import SECOND
from cluster.states import NodeState
from cluster.volumes.holdings import without_replica
from cluster.volumes.replicated import Disown, Folder
from manager.replicated_volumes import decide, rediscovery
from manager.replicated_volumes.checker import illegal
from manager.replicated_volumes.copies import by_hand
from manager.replicated_volumes.outage import blocked
from manager.rpc.storage.replicated_volumes import _with_report
from manager.store import Store, Transaction
from tests.fakes.clock import ManualClock
from tests.unit.replicated_volumes.volumes import node
from worker.replicated_volumes.state import State

NOW = 1000 * SECOND
HANDED_OVER = State("present", 5, handed_over=True)


class Restored:
    """Restored managers know these nodes, none of which has reported, and not the volume `data`."""

    def __init__(self, names: str) -> None:
        self.tx, self.folders = Transaction(Store(ManualClock()).view()), {}
        self.tx.create(Cluster(id="cluster", generation=1))
        for name in names:
            self.tx.create(replace(node(name), status=NodeStatus(reported=False)))

    @property
    def volume(self):
        return self.tx.get(ReplicatedVolume, "data")

    def put(self, after: ReplicatedVolume) -> None:
        assert not illegal(self.volume, after)
        (self.tx.update if self.volume else self.tx.create)(after)

    def connect(self, name: str, state: State) -> None:
        present = state.role == "present"
        data = {"data": ReplicatedData(state.generation, is_copy=not present)}
        described = replace(node(name), description=replace(node(name).description, replicated_data=data))
        (self.tx.update if self.tx.get(Node, name) else self.tx.create)(described)
        owned = state.generation if present and not state.handed_over else 0
        self.folders[name] = Folder("data", present, owned=owned)
        self.report()

    def report(self) -> None:
        for name, folder in self.folders.items():
            if after := _with_report(self.tx, folder, name, NOW):
                self.put(after)


@pytest.mark.parametrize("order", list(permutations("abc")))
@pytest.mark.parametrize("former", [HANDED_OVER, State("present", 5)], ids=["move", "failover"])
def test_the_newest_data_wins_in_any_order(order: tuple[str, ...], former: State) -> None:
    managers, states = Restored("abc"), {"a": former, "b": State("present", 6), "c": State("copy", 6)}
    for name in order:
        assert managers.volume is None
        assert rediscovery.obstacle(managers.tx, "data"), "no task begins it empty"
        managers.connect(name, states[name])
    assert (managers.volume.node_id, managers.volume.generation) == ("b", 6)


@pytest.mark.parametrize("left", [HANDED_OVER, State("copy", 6)])
@pytest.mark.parametrize("owner_returns", [False, True])
def test_without_the_owner_a_person_chooses(left: State, owner_returns: bool) -> None:
    managers = Restored("ab")
    managers.connect("a", left)
    assert "`shoal node rm --force b`" in rediscovery.obstacle(managers.tx, "data", "a").wait
    managers.tx.delete(Node, "b")
    assert rediscovery.obstacle(managers.tx, "data").pending
    managers.report()
    generation = managers.volume.generation
    assert left.outdated(generation), "so its node disowns the volume"
    managers.put(decide.disowned(managers.volume, "a", Disown("data", generation, copy_at=5), NOW))
    assert "`shoal volume failover --force data`" in blocked(managers.tx.by_id(Node), managers.volume)
    if owner_returns:
        managers.connect("rejoined", State("present", 6))
    else:
        managers.put(by_hand(managers.tx, managers.volume, "", "ann", NOW, force=True))
    assert managers.volume.node_id == ("rejoined" if owner_returns else "a")
    assert not managers.volume.rediscovered


def test_a_node_that_has_described_the_newest_data_is_awaited_when_it_goes_down() -> None:
    managers = Restored("ab")
    managers.connect("b", State("present", 6))
    managers.tx.update(replace(managers.tx.get(Node, "b"), status=NodeStatus(state=NodeState.DOWN)))
    managers.connect("a", State("present", 5))
    assert managers.volume is None
    assert "Start b again" in rediscovery.obstacle(managers.tx, "data").wait


def test_the_name_of_a_removed_volume_is_free_at_once() -> None:
    managers = Restored("a")
    managers.connect("a", State("present", 5))
    managers.tx.update(without_replica(managers.tx.get(Node, "a"), "data"))
    assert rediscovery.obstacle(managers.tx, "data") is None
