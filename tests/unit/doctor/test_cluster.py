"""What follows from nodes' words about each other."""

from msgspec.structs import replace

from cluster.protocol.diagnosis import ClusterDiagnosis, NodeFinding
from cluster.seams import SECOND
from shoal.tools.doctor.cluster import Problem, judge, names, tried
from shoal.tools.doctor.findings import Level
from tests.unit.doctor.samples import change, deafen, healthy


def one(found: ClusterDiagnosis) -> Problem:
    (problem,) = judge(found)
    return problem


def test_nothing_is_wrong_with_a_healthy_cluster() -> None:
    assert judge(healthy("a", "b", "c", managers=3, encrypted=True)) == []
    assert judge(healthy("a")) == []


def test_a_firewall_on_a_node_is_told_for_that_node() -> None:
    problem = one(deafen(healthy("a", "b", "c"), ("a", "c"), ("b", "c")))
    assert (problem.nodes, problem.level) == (("c",), Level.MISSING)
    assert "nothing arrives on 4789/udp from any other node" in problem.what
    assert "--add-port=4789/udp" in problem.remedy


def test_behind_nat_its_cure_comes_before_the_firewalls() -> None:
    found = deafen(healthy("a", "b", "c"), ("a", "c"), ("b", "c"))
    nodes = tuple(replace(n, public_address="192.0.2.9") if n.hostname == "c" else n for n in found.nodes)
    remedy = one(replace(found, nodes=nodes)).remedy
    assert remedy.startswith("Behind NAT, as c (192.0.2.9)")
    assert "Otherwise, let it in" in remedy


def test_a_node_whose_packets_arrive_nowhere() -> None:
    problem = one(deafen(healthy("a", "b", "c"), ("a", "b"), ("a", "c")))
    assert problem.nodes == ("a",)
    assert "nothing it sends to 4789/udp arrives" in problem.what


def test_a_single_closed_way() -> None:
    problem = one(deafen(healthy("a", "b", "c", "d"), ("a", "b")))
    assert problem.nodes == ("b",)
    assert "from a, though it does from others" in problem.what


def test_what_a_worker_alone_tried_is_not_said_of_all() -> None:
    """It knows of its own ways: that others reach b may well be."""
    found = healthy("a", "b", "c")
    nodes = tuple(
        node
        if node.hostname == "a"
        else replace(node, asked=tuple(each for each in node.asked if each == "#a"))
        for node in found.nodes
    )
    problem = one(deafen(replace(found, nodes=nodes, only="#a"), ("a", "b")))
    assert (problem.nodes, problem.what) == (("b",), "nothing arrives on 4789/udp from a")


def test_a_nodes_own_word_about_its_firewall_is_what_to_type() -> None:
    own = NodeFinding(
        area="other software",
        subject="firewall",
        level="note",
        detail="the chain input drops what other nodes' containers send (4789/udp)",
        remedy="`nft insert rule inet filter input udp dport 4789 accept`",
        port="4789/udp",
    )
    found = change(deafen(healthy("a", "b", "c"), ("a", "c"), ("b", "c")), "c", findings=(own,))
    problem = judge(found)[0]
    assert problem.remedy.startswith("on it: `nft insert rule inet filter input udp dport 4789 accept`")
    assert "ufw" not in problem.remedy


def test_two_nodes_that_are_closed_to_each_other_are_told_once() -> None:
    problem = one(deafen(healthy("a", "b"), ("a", "b"), ("b", "a")))
    assert problem.nodes == ("a", "b")


def test_a_node_that_the_kernel_refuses_to_send_to() -> None:
    found = change(healthy("a", "b", "c"), "a", unsent={"#b": "Network is unreachable"})
    problem = one(deafen(found, ("a", "b")))
    assert problem.nodes == ("b",)


def test_a_node_that_cannot_listen_is_no_other_nodes_fault() -> None:
    found = change(healthy("a", "b", "c"), "b", deaf="Address already in use", heard={})
    problem = one(found)
    assert problem.nodes == ("b",)
    assert "can't listen on 4789/udp: Address already in use" in problem.what


def test_encrypted_networks_have_ports_of_their_own() -> None:
    found = change(healthy("a", "b", "c", encrypted=True), "c", heard_encrypted={})
    problem = one(found)
    assert problem.nodes == ("c",)
    assert "4787/udp and 4788/udp" in problem.what
    assert "--add-port=4787/udp --add-port=4788/udp" in problem.remedy
    assert "(encrypted" not in problem.remedy


def test_a_manager_that_nobody_can_connect_to() -> None:
    found = healthy("a", "b", "c", managers=2)
    for host in ("a", "c"):
        (report,) = (node.report for node in found.nodes if node.hostname == host)
        assert report is not None
        found = change(found, host, managers=report.managers | {"#b": "No route to host"})
    problem = one(found)
    assert problem.nodes == ("b",)
    assert "2377/tcp" in problem.what


def test_large_packets_that_are_lost() -> None:
    found = healthy("a", "b", "c")
    found = change(found, "c", heard={"#a": 1400, "#b": 1400})
    problem = one(found)
    assert problem.nodes == ("a", "b")
    assert "send packets of 1500 bytes, of which no more than 1400 get to c" in problem.what
    assert "com.docker.network.driver.mtu=1400" in problem.remedy


def test_a_clock_that_is_off() -> None:
    found = healthy("a", "b", "c")
    nodes = tuple(replace(node, clock=-90 * SECOND) if node.hostname == "b" else node for node in found.nodes)
    problem = one(replace(found, nodes=nodes))
    assert problem.nodes == ("b",)
    assert "90.0 s behind the others'" in problem.what


def test_nodes_that_say_nothing_are_told_as_what_they_are() -> None:
    found = healthy("away", "silent", "part", "old", "full")
    nodes = tuple(replace(node, answer=node.hostname, report=None, asked=()) for node in found.nodes[:4])
    full = replace(found.nodes[4], asked=())
    problems = judge(replace(found, nodes=(*nodes, full)))
    assert [(problem.nodes[0], problem.level) for problem in problems] == [
        ("away", Level.MISSING),
        ("silent", Level.MISSING),
        ("part", Level.NOTE),
        ("old", Level.NOTE),
    ]


def test_what_many_nodes_lack_is_told_once() -> None:
    lack = NodeFinding(area="resources", subject="clock", level="note", detail="not synchronised", remedy="x")
    found = healthy("a", "b", "c")
    for host in ("a", "b"):
        found = change(found, host, findings=(lack,))
    assert one(found) == Problem(("a", "b"), Level.NOTE, "clock: not synchronised", "", "x")


def test_it_says_how_much_was_tried() -> None:
    found = healthy("a", "b", "c")
    assert tried(found) == (6, 6)
    nodes = tuple(replace(node, asked=node.asked[:1]) for node in found.nodes)
    assert tried(replace(found, nodes=nodes)) == (3, 6)


def test_many_names_are_cut_short() -> None:
    assert names(["b", "a"]) == "a, b"
    assert names([f"n{number:02}" for number in range(40)]) == "n00, n01, n02, n03, n04, n05 and 34 more"
