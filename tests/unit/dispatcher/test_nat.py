"""The managers see which nodes are behind NAT, follow them, and tell of paths that are really lost."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeDescription, NodeStatus, NodeSubnet
from cluster.objects.node import NodeNAT
from cluster.protocol.diagnosis import ClusterDiagnosis, NodeDiagnosis, NodeReport, ProbeTimes
from cluster.protocol.reachability import Losses, losses, sentences
from cluster.seams import SECOND
from manager.dispatcher.registration import locate

PRIVATE, FIRST, SECOND_ADDRESS = "10.1.0.5", "100.1.1.1", "100.1.1.2"


def after(advertised: str, *sources: str) -> NodeNAT | None:
    subnets = (NodeSubnet(subnet="10.1.0.0/24", link="eth0"),)
    description, nat = NodeDescription(subnets=subnets, foreign_address=advertised != PRIVATE), None
    for source in sources:
        nat = locate(nat, description, advertised, source)
    return nat


@pytest.mark.parametrize("source", [PRIVATE, "10.1.0.6", "127.0.0.1", ""])
def test_a_node_that_comes_from_its_own_links_has_no_nat(source: str) -> None:
    assert after(PRIVATE, source) is None


def test_a_home_is_noted_and_keeps_its_private_address() -> None:
    assert after(PRIVATE, FIRST, SECOND_ADDRESS) == NodeNAT(advertised=PRIVATE, public=SECOND_ADDRESS)


@pytest.mark.parametrize("detour", ["127.0.0.1", PRIVATE, "172.16.0.9"])
def test_one_to_one_nat_is_followed_but_not_into_detours(detour: str) -> None:
    moved = NodeNAT(advertised=FIRST, public=SECOND_ADDRESS, followed=True)
    assert after(FIRST, FIRST, SECOND_ADDRESS, detour) == moved


def test_a_node_with_separate_ways_in_and_out_is_not_followed() -> None:
    assert after(FIRST, SECOND_ADDRESS) == NodeNAT(advertised=FIRST, public=SECOND_ADDRESS)


def test_the_same_private_address_in_two_homes_is_not_one_machine() -> None:
    def node(hostname: str, public: str) -> Node:
        nat = NodeNAT(advertised=PRIVATE, public=public) if public else None
        description = NodeDescription(hostname=hostname)
        return Node(id=hostname, description=description, status=NodeStatus(address=PRIVATE), nat=nat)

    assert node("pi", FIRST).same_machine(node("pi", FIRST))
    assert node("old", "").same_machine(node("renamed", ""))
    assert not node("pi", FIRST).same_machine(node("pi", SECOND_ADDRESS))
    assert not node("pi", FIRST).same_machine(node("cloud", ""))


TIMES = ProbeTimes(opened=0, closed=5 * SECOND, sent=(SECOND // 2, 3 * SECOND))
SILENT = NodeReport(times=TIMES, times_encrypted=TIMES, tunnels=("a", "b"))
A = NodeDiagnosis(id="a", asked=("b",), report=SILENT)
B = NodeDiagnosis(id="b", report=SILENT)
LOST = frozenset({("a", "b")})


def lost(*nodes: NodeDiagnosis) -> Losses:
    return losses(ClusterDiagnosis(nodes=nodes, data_port=4789))


def test_silence_counts_only_if_a_probe_was_sent_while_the_other_listened() -> None:
    assert lost(A, B) == Losses(LOST, LOST)
    assert lost(replace(A, delay=SECOND), replace(B, delay=2 * SECOND)) == Losses(LOST, LOST)
    assert lost(A, replace(B, delay=4 * SECOND)) == Losses()
    assert lost(replace(A, delay=5 * SECOND), B) == Losses()
    slow = replace(SILENT, times=replace(TIMES, opened=4 * SECOND))
    assert lost(A, replace(B, report=slow)).plain == frozenset()


def test_plain_paths_count_between_nodes_that_share_a_plain_network() -> None:
    sender = replace(A, plain_networks=("one",))
    assert lost(sender, replace(B, plain_networks=("one", "two"))).plain == LOST
    assert lost(sender, replace(B, plain_networks=("two",))).plain == frozenset()


def test_a_home_among_hundreds_is_one_short_sentence() -> None:
    paths = frozenset((f"cloud{number}", "home") for number in range(300))
    (said,) = sentences(Losses(paths), str, lambda _: FIRST, 4789)
    assert "and 294 more" in said
    assert f"as home ({FIRST})" in said
