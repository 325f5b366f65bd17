"""The leader gives a floating address to one node at a time, and moves it only for a reason."""

import random
from itertools import permutations

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, FloatingAddress, Node, NodeDescription
from cluster.objects.ingress import Edge, Ingress
from cluster.protocol.floating import LEASE, LIFETIME, RENEWAL, Claim, Lease, Report, Reports
from cluster.seams import SECOND
from cluster.spec import ClusterSpec, NodeSpec
from cluster.states import Availability
from manager.constraint.ingress import node_ingress
from manager.floating.decide import (
    GRACE,
    HOLD_DOWN,
    MAX_CANDIDATES,
    answer_for,
    candidates,
    holder,
    note_settings,
)
from manager.floating.standing import problems, standings
from manager.store import Transaction, View
from worker.floating.asking import rules_out_a_leader

IP = "192.0.2.250"
IDLE, SERVING = Claim(), Claim(held=True, serving=True)
OFF, ON = Ingress(), Ingress(enabled=True)


def node(id: str, *, port: int = 80, drained: bool = False) -> Node:
    description = NodeDescription(hostname=id, http_port=port, own_http_ports=("http-port",) if port else ())
    spec = NodeSpec(availability=Availability.DRAIN if drained else Availability.ACTIVE)
    return Node(id=id, spec=spec, description=description)


class Leader:
    def __init__(self, *nodes: Node, holder: str = "a", command: str = "") -> None:
        self.nodes = nodes or (node("a"), node("b"))
        self.wanted = FloatingAddress(address=IP, holder=holder, command=command)
        self.reports, self.now = Reports(), 100 * SECOND
        self.ingress = Ingress()

    def view(self) -> View:
        view = Transaction(View.empty())
        view.create(
            Cluster(
                id="cluster",
                spec=ClusterSpec(name="default"),
                floating_addresses=(self.wanted,),
                ingress=self.ingress,
            )
        )
        for each in self.nodes:
            view.create(each)
        return view

    def report(self, id: str, claim: Claim = IDLE, trouble: str = "", *, stopping: bool = False) -> Lease:
        self.reports.take(id, Report({IP: claim}, trouble, stopping), self.now)
        note_settings(self.view(), candidates(self.view()), self.reports, self.now)
        nodes = candidates(self.view())[IP]
        self.wanted = replace(
            self.wanted, holder=holder(self.wanted, nodes, self.ingress, self.reports, self.now)
        )
        leases = answer_for(id, [self.wanted], candidates(self.view()), self.reports, self.now).leases
        return leases[0] if leases else Lease(self.wanted)

    def follow(self, id: str) -> None:
        """Have a node describe itself as one that has carried out the cluster's ingress settings."""

        def followed(old: Node) -> Node:
            told = node_ingress(self.ingress, old)
            said = replace(old.description, ingress=told, http_port=told.http_port, own_http_ports=())
            return replace(old, description=said)

        self.nodes = tuple(followed(each) if each.id == id else each for each in self.nodes)

    def round(self, troubled: str = "") -> str:
        """Have all nodes report, the holder last, and return the holder."""
        self.now += RENEWAL
        for each in reversed(self.nodes):
            claim = SERVING if each.id == self.wanted.holder else IDLE
            self.report(each.id, claim, "its proxy starts" if each.id == troubled else "")
        return self.wanted.holder

    def waits_for(self, id: str) -> int:
        begun = self.now
        while not self.report(id).granted:
            self.now += SECOND // 10
            assert self.now - begun < 10 * SECOND
        return self.now - begun

    def problems(self, *, admin: bool = False) -> str:
        found = problems(standings(self.view(), self.reports, self.now, admin=admin))
        return " ".join(text for _, text in found)


def test_a_silent_holder_is_replaced_after_its_lease_and_does_not_get_the_address_back() -> None:
    leader = Leader()
    assert leader.report("a", SERVING).granted
    assert LIFETIME < LEASE < leader.waits_for("b") < LEASE + RENEWAL
    for _ in range(60):
        leader.now += RENEWAL
        assert leader.report("b", SERVING).granted
        assert not leader.report("a").granted
    assert not leader.problems()


@pytest.mark.parametrize("was_frozen", [False, True])
def test_a_leader_that_is_new_or_was_frozen_waits_a_whole_lease(was_frozen: bool) -> None:
    leader = Leader()
    if was_frozen:
        leader.report("a", SERVING)
        leader.now += 60 * SECOND
    assert leader.waits_for("b") > LEASE


def test_on_a_lan_a_drained_holder_lets_go_before_the_next_one_takes_over() -> None:
    leader = Leader(node("a", drained=True), node("b"))
    assert leader.report("a", SERVING).granted
    expected = "a: it is drained; b: the node is not reporting its status; no other node could take it over"
    assert expected in leader.problems()
    assert not leader.report("b").granted
    assert leader.report("a", SERVING) == Lease(leader.wanted)
    leader.report("a")
    assert leader.report("b").granted


@pytest.mark.parametrize(("other_port", "expected"), [(80, "b"), (0, "a")])
def test_a_holder_without_http_ingress_yields_to_an_ingress_node(other_port: int, expected: str) -> None:
    leader = Leader(node("a", port=0), node("b", port=other_port))
    leader.report("a", SERVING)
    assert leader.report("b").wanted.holder == expected


def test_with_a_command_the_former_holder_serves_until_it_has_succeeded() -> None:
    leader = Leader(node("a", drained=True), node("b"), command="route")
    leader.report("a", SERVING)
    assert leader.report("b").granted
    assert leader.report("a", SERVING).lingers
    assert "it stays on a until a command succeeds" in leader.problems()
    leader.report("b", SERVING)
    assert "it stays" not in leader.problems()
    assert not leader.report("a", SERVING).lingers


def test_a_failing_proxy_is_left_only_for_one_that_has_worked_for_a_while() -> None:
    leader = Leader()
    leader.report("b", trouble="no proxy")
    for _ in range(HOLD_DOWN // RENEWAL):
        leader.now += RENEWAL
        leader.report("b")
        assert leader.report("a", SERVING, "no proxy").granted
    leader.now += RENEWAL
    assert not leader.report("a", SERVING, "no proxy").granted


def test_a_node_whose_proxy_hangs_is_shown_as_no_standby() -> None:
    leader = Leader()
    leader.report("a", SERVING)
    leader.report("b", trouble="it hangs")
    assert standings(leader.view(), leader.reports, leader.now)[0].standbys == ()
    assert "b: it hangs; no other node could take it over" in leader.problems()


def test_a_constraint_that_no_node_meets_is_named() -> None:
    leader = Leader(holder="")
    leader.wanted = replace(leader.wanted, constraints=("node.labels.edge==true",))
    assert "that meets node.labels.edge==true" in leader.problems()


def test_a_failed_command_moves_the_address_on_and_only_admins_see_its_output() -> None:
    leader = Leader(command="route")
    leader.report("a", Claim(unable="the command ended with status 1", output="bad token 123"))
    assert leader.report("b").granted
    assert "a: the command ended with status 1" in leader.problems()
    assert "123" not in leader.problems()
    assert "123" in leader.problems(admin=True)


def test_candidates_are_a_few_ingress_nodes() -> None:
    def of(*nodes: Node) -> list[str]:
        return [each.id for each in candidates(Leader(*nodes, holder="").view())[IP]]

    assert of(node("a"), node("b", port=0), node("c", drained=True)) == ["a"]
    assert of(node("a", port=0), node("b", port=0)) == ["a", "b"]
    assert len(of(*(node(f"n{n}") for n in range(20)))) == MAX_CANDIDATES


def test_the_managers_that_rule_out_a_leader_leave_no_majority() -> None:
    for managers in range(1, 8):
        for leaderless in range(managers + 1):
            assert rules_out_a_leader(leaderless, managers) == (managers - leaderless < managers // 2 + 1)


@pytest.mark.parametrize("seed", range(5))
def test_no_two_kernels_have_the_address_under_partitions_and_elections(seed: int) -> None:
    rng, leader = random.Random(seed), Leader(node("a"), node("b"), node("c"))
    until, cut, had = dict.fromkeys("abc", 0), dict.fromkeys("abc", 0), set()
    for _ in range(400):
        leader.now += RENEWAL
        if rng.random() < 0.05:
            leader.reports = Reports()
        for id in rng.sample("abc", 3):
            if rng.random() < 0.04:
                cut[id] = leader.now + rng.randrange(8 * SECOND)
            if cut[id] < leader.now:
                lease = leader.report(id, SERVING if until[id] > leader.now else IDLE)
                until[id] = leader.now + LIFETIME if lease.granted else 0
            holding = [each for each in until if until[each] > leader.now]
            assert len(holding) <= 1
            had.update(holding)
    assert len(had) > 1


def changing(before: Ingress, after: Ingress) -> Leader:
    """The settings of three nodes have just changed, and none has followed yet."""
    leader = Leader(node("a"), node("b"), node("c"))
    leader.ingress = before
    for id in "abc":
        leader.follow(id)
    assert leader.round() == "a"
    leader.ingress = after
    return leader


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (OFF, ON),
        (ON, OFF),
        (ON, replace(ON, http_port=8000)),
        (ON, replace(ON, edge=Edge(access_log=True))),
        (ON, replace(ON, constraints=("node.hostname==none",))),
        (replace(ON, constraints=("node.hostname==none",)), ON),
    ],
)
@pytest.mark.parametrize("new_leader", [False, True])
def test_a_fit_holder_keeps_it_whoever_follows_a_change_first(
    before: Ingress, after: Ingress, new_leader: bool
) -> None:
    for order in permutations("abc"):
        leader = changing(before, after)
        if new_leader:
            leader.reports = Reports()
        assert leader.round() == "a"
        for id in order:
            leader.follow(id)
            assert [leader.round(troubled=id), leader.round()] == ["a", "a"]
        assert {leader.round() for _ in range(GRACE // RENEWAL)} == {"a"}


def test_a_holder_that_a_label_makes_an_ingress_node_has_time_to_start() -> None:
    edge = replace(ON, constraints=("node.labels.edge==true",))
    leader = changing(edge, edge)
    leader.nodes = tuple(replace(each, spec=NodeSpec(labels={"edge": "true"})) for each in leader.nodes)
    leader.follow("b")
    assert leader.round() == "a"


@pytest.mark.parametrize("before", [OFF, ON])
def test_a_holder_that_fails_to_follow_loses_it_after_the_grace(before: Ingress) -> None:
    leader = changing(before, replace(ON, http_port=8000))
    leader.follow("b")
    leader.follow("c")
    assert {leader.round(troubled="a") for _ in range(GRACE // RENEWAL + 1)} == {"a"}
    assert leader.round(troubled="a") == "b"


def test_a_holder_that_is_left_out_yields_at_once_to_a_node_that_stays_in() -> None:
    assert changing(ON, replace(ON, constraints=("node.hostname==c",))).round() == "c"


def test_a_node_with_a_port_of_its_own_takes_over_when_the_ingress_is_disabled() -> None:
    leader = changing(ON, OFF)
    *others, last = leader.nodes
    own = replace(last.description, own_http_ports=("http-port",))
    leader.nodes = (*others, replace(last, description=own))
    assert leader.round() == "c"


def test_a_shoald_that_stops_hands_over_during_the_grace() -> None:
    leader = changing(ON, replace(ON, http_port=8000))
    assert leader.report("a", SERVING, "it stops", stopping=True).wanted.holder == "b"


@pytest.mark.parametrize(("successor", "waits"), [(IDLE, True), (SERVING, False)])
def test_a_shoald_that_stops_goes_on_asking_until_its_successor_serves(successor: Claim, waits: bool) -> None:
    leader = Leader(holder="b")
    leader.report("b", successor)
    leader.report("a", IDLE, "it stops", stopping=True)
    assert (
        answer_for("a", [leader.wanted], candidates(leader.view()), leader.reports, leader.now).soon == waits
    )


@pytest.mark.parametrize(("other", "expected"), [(Claim(unable="no eth9"), "a"), (IDLE, "b")])
def test_new_options_move_it_only_when_the_others_have_tried_them(other: Claim, expected: str) -> None:
    leader = changing(ON, ON)
    leader.wanted = replace(leader.wanted, interface="eth9")
    assert leader.report("a", Claim(unable="no eth9")).granted
    for _ in range(4):
        leader.now += RENEWAL
        leader.report("b", other)
        leader.report("c", other)
    assert leader.wanted.holder == expected
