"""The cluster at a glance: what is counted, what is summed up, and why something does not run."""

from typing import Any

import pytest

from cluster.objects import (
    ContainerStatus,
    NodeDescription,
    NodeStatus,
    RestartHistory,
)
from cluster.objects.node import NodeNAT
from cluster.protocol.messages import LogChunk
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.spec import NodeSpec, Resources
from cluster.states import NodeState, Role, TaskState
from manager.dispatcher.queries.observed import Certificate, Observed
from manager.dispatcher.queries.usages import Usages, Used
from tests.unit.api.manager import Api, service_body
from tests.unit.api.running_tasks import running

HOUR = 3600 * SECOND
STACK = "com.docker.stack.namespace"
SEE_TO_IT = "Check the node's power and network, then run `systemctl status shoald` on it."


class Seconds:
    """A clock that is set by hand."""

    now_ = 0

    def monotonic(self) -> int:
        return self.now_ * 10**9

    now = monotonic


def used(api: Api, *counts: dict[str, TaskUsage]) -> None:
    """What node n1 counted, second after second."""
    clock: Any = Seconds()
    usages = Usages(clock)
    for second, tasks in enumerate(counts, 1):
        clock.now_ = second
        busy = second * 10**9 // 2
        usages.answered("n1", NodeUsage(at=second * 10**9, cpu=busy, cpus=4, memory_total=8, tasks=tasks))
    api.manager.known = Observed(used=dict(usages.look({})))


async def test_usage_that_is_not_known_is_marked(api: Api) -> None:
    await api.node("n1", "host1")
    await api.service("web")
    await running(api, "web", 1)
    for answers, measured in enumerate((False, False, True)):
        used(api, *[{"web1": TaskUsage()}] * answers)
        found = await api.ok("GET", "/shoal/overview?service=web")
        assert [row["Measured"] for row in (*found["Services"], *found["Tasks"])] == [measured] * 2


def test_the_first_answer_after_a_pause_has_the_rates_of_the_tasks_that_were_there() -> None:
    clock: Any = Seconds()
    usages = Usages(clock)
    usages.answered("n1", NodeUsage(at=0, tasks={"old": TaskUsage()}))
    clock.now_ = 60
    assert not usages.look({})
    tasks = {"old": TaskUsage(cpu=30 * SECOND), "new": TaskUsage(cpu=SECOND)}
    usages.answered("n1", NodeUsage(at=60 * SECOND, tasks=tasks))
    latest = usages.look({})["n1"]
    assert (latest.tasks["old"].cpu, set(latest.measured())) == (0.5, {"old"})


async def test_a_service_has_its_routes_as_urls(api: Api) -> None:
    await api.node("n1", "host1", description=NodeDescription(hostname="host1", http_port=8080))
    route = {"shoal.http.host": "a.example,b.example", "shoal.http.path": "/x", "shoal.http.port": "80"}
    await api.service("web", Labels=route)
    (row,) = (await api.ok("GET", "/shoal/overview"))["Services"]
    assert (row["URLs"], row["Job"]) == (["http://a.example:8080/x/", "http://b.example:8080/x/"], "")


async def test_services_with_what_they_use(api: Api) -> None:
    await api.node("n1", "host1")
    await api.service("web", Labels={STACK: "shop"}, Mode={"Replicated": {"Replicas": 2}})
    await running(api, "web", 1)
    await running(api, "web", 2)
    before = {"web1": TaskUsage(cpu=0, memory=10, written=70), "web2": TaskUsage(cpu=5, memory=10)}
    now = {
        "web1": TaskUsage(cpu=10**9, memory=11, sent=500, written=100, pids=3),
        "web2": TaskUsage(cpu=5, memory=20, read=9, pids=1),
    }
    used(api, before, now)
    found = await api.ok("GET", "/shoal/overview?service=web")
    (row,) = found["Services"]
    assert (row["Name"], row["Stack"], row["Running"], row["Desired"], row["Why"]) == (
        "web",
        "shop",
        2,
        2,
        [],
    )
    assert (row["CPU"], row["Memory"], row["Sent"]) == (1.0, 31, 500)
    assert (row["Read"], row["Written"], row["PIDs"]) == (9, 30, 4)
    assert [(task["Name"], task["Node"], task["CPU"]) for task in found["Tasks"]] == [
        ("web.1", "host1", 1.0),
        ("web.2", "host1", 0.0),
    ]
    node = next(each for each in found["Nodes"] if each["Hostname"] == "host1")
    assert (node["Tasks"], node["CPU"], node["CPUs"]) == (2, 0.5, 4)


async def test_a_container_that_began_anew_has_no_rate_yet(api: Api) -> None:
    await api.node("n1", "host1")
    await api.service("web")
    await running(api, "web", 1)
    used(api, {"web1": TaskUsage(cpu=9**9)}, {"web1": TaskUsage(cpu=5, memory=7)})
    assert [(row["CPU"], row["Memory"]) for row in (await api.ok("GET", "/shoal/overview"))["Services"]] == [
        (0, 7)
    ]


async def test_memory_limits_of_tasks_and_of_all_tasks_together(api: Api) -> None:
    machine = NodeDescription(hostname="host1", resources=Resources(memory_bytes=8 << 30))
    await api.node("n1", "host1", description=machine)
    resources = {"Limits": {"MemoryBytes": 64 << 20}}
    await api.service("small", TaskTemplate=service_body("x")["TaskTemplate"] | {"Resources": resources})
    await api.service("free")
    for name in ("small", "free"):
        await running(api, name, 1)
        await running(api, name, 2)
    found = await api.ok("GET", "/shoal/overview?service=free")
    assert {row["Name"]: row["MemoryLimit"] for row in found["Services"]} == {"small": 128 << 20, "free": 0}
    assert [task["MemoryLimit"] for task in found["Tasks"]] == [8 << 30, 8 << 30]


async def test_what_is_wrong_is_told_with_its_cause(api: Api) -> None:
    await api.node("n1", "host1")
    body = service_body("big")
    body["TaskTemplate"]["Resources"] = {"Reservations": {"MemoryBytes": 1 << 50}}
    await api.ok("POST", "/services/create", body)
    await running(api, "big", 1, node="", state=TaskState.PENDING)
    found = await api.ok("GET", "/shoal/overview")
    (problem,) = [words for words in found["Problems"] if "big" in words]
    assert problem.startswith("Service big: 0 of 1 running. Task big.1: no node can run the task")
    assert found["Services"][0]["Why"]


async def test_a_lost_node_and_a_full_disk(api: Api) -> None:
    await api.node("n1", "host1")
    await api.node("n2", "host2", status=NodeStatus(state=NodeState.DOWN, message="heartbeat failure"))
    clock: Any = Seconds()
    usages = Usages(clock)
    mib = 1 << 20
    await api.service("web")
    await running(api, "web", 1)
    tasks = {"web1": TaskUsage(memory=80 * mib), "other": TaskUsage(memory=mib)}
    memory = {"memory": 94 * mib, "memory_total": 100 * mib, "tasks": tasks}
    usages.answered("n1", NodeUsage(at=1, disk=95 * mib, disk_total=100 * mib, **memory))
    api.manager.known = Observed(used=dict(usages.look({})))
    problems = (await api.ok("GET", "/shoal/overview"))["Problems"]
    assert f"Node host2 is down: it does not respond. {SEE_TO_IT}" in problems
    assert (
        "Node host1: 95% of its disk is in use, 5 MiB are free. Run `docker system prune` on the node to "
        "remove unused data." in problems
    )
    assert (
        "Node host1: 94% of its memory is in use, 6 MiB are free; task web.1 uses the most (80 MiB). "
        "Set `--limit-memory` and `--reserve-memory` on the node's services, or add a node." in problems
    )
    clock.now_ = 60
    assert usages.look({}) == {}  # what was counted a minute ago says nothing of now


@pytest.mark.parametrize(
    ("reached", "cause"),
    [
        (
            {"n1": "no answer within 3 s", "n3": "No route to host"},
            "it cannot be reached from host1 and host3:",
        ),
        ({"n1": "Connection refused", "n3": ""}, "the machine answers, but its shoald does not connect"),
        (
            {"n1": "No route to host", "n3": ""},
            "the machine can be reached from host3 but not from host1: the network between",
        ),
    ],
)
async def test_whether_the_machine_of_a_lost_node_lives(
    api: Api, reached: dict[str, str], cause: str
) -> None:
    lost = NodeStatus(state=NodeState.DOWN, message="heartbeat failure", address="10.0.0.2")
    await api.node("n1", "host1")
    await api.node("n2", "host2", status=lost)
    await api.node("n3", "host3")
    api.manager.known = Observed(reached={"n2": reached})
    found = await api.ok("GET", "/shoal/overview")
    assert any(each.startswith(f"Node host2 (10.0.0.2) is down: {cause}") for each in found["Problems"])
    (row,) = [node for node in found["Nodes"] if node["Hostname"] == "host2"]
    assert row["Message"].startswith(cause)


async def test_a_node_that_left_is_no_riddle(api: Api) -> None:
    lost = NodeStatus(state=NodeState.DOWN, address="10.0.0.2")
    await api.node("n1", "host1", status=lost)
    await api.node("n2", "host2", status=lost)
    await api.node("n3", "host2", status=NodeStatus(state=NodeState.READY, address="10.0.0.2"))
    api.manager.known = Observed(left={"n1"}, reached={"n1": {"n3": ""}, "n2": {"n3": ""}})
    problems = (await api.ok("GET", "/shoal/overview"))["Problems"]
    for number in (1, 2):  # the machine of the second has joined again
        gone = f"Node host{number} (10.0.0.2) is down: it left the cluster. "
        gone += f"Remove it from the node list with `shoal node rm n{number}`"
        assert any(each.startswith(gone) for each in problems)


async def test_a_leader_without_room_says_that_nothing_can_be_changed(api: Api) -> None:
    api.manager.error = lambda: "the disk of /var/lib/shoal is full: free 64 MiB there"  # type: ignore[method-assign]
    first = (await api.ok("GET", "/shoal/overview"))["Problems"][0]
    assert first == (
        "Nothing can be changed at present, except for stopping, scaling down or removing services: "
        "the disk of /var/lib/shoal is full: free 64 MiB there. "
        "`docker system df --verbose` on the manager shows what fills the disk. Stop the service that "
        "is filling it with "
        "`shoal service scale NAME=0`. Then delete files, or a stack and its data with "
        "`shoal stack rm --volumes NAME`, or enlarge the disk."
    )


async def test_many_lost_nodes_share_a_sentence(api: Api) -> None:
    for number in range(1, 9):
        await api.node(f"n{number}", f"host{number}", status=NodeStatus(state=NodeState.DOWN))
    problems = (await api.ok("GET", "/shoal/overview"))["Problems"]
    assert problems[4].startswith("Node host5 is down: it does not respond.")
    assert problems[5].startswith("3 more nodes have the problem node-down: host6, host7, host8.")


async def test_nodes_that_lose_each_others_packets(api: Api) -> None:
    for number in range(1, 5):
        await api.node(f"n{number}", f"host{number}")
    api.manager.known = Observed(lost_ways={("n1", "n3"), ("n3", "n1"), ("n2", "n3")})
    (problem,) = [each for each in (await api.ok("GET", "/shoal/overview"))["Problems"] if "packets" in each]
    assert problem.startswith("Node host3 loses packets from or to host1 and host2:")
    assert "4789/udp" in problem


async def test_the_last_managers_that_are_needed_are_told(api: Api) -> None:
    last = "if one more fails, the cluster cannot accept changes."
    for number, state in enumerate((NodeState.READY, NodeState.DOWN)):
        assert last not in str((await api.ok("GET", "/shoal/overview"))["Problems"])
        await api.node(f"m{number}", f"host{number}", role=Role.MANAGER, status=NodeStatus(state=state))
    # with the founder of this cluster
    cure = "Start the managers that `shoal node ls` shows as down, or demote them and promote other nodes."
    assert f"2 of 3 managers are left: {last} {cure}" in (await api.ok("GET", "/shoal/overview"))["Problems"]


@pytest.mark.parametrize("nat", [None, NodeNAT(advertised="192.168.1.2", public="192.0.2.13")])
async def test_a_promoted_node_without_a_vote_is_a_problem_and_no_manager(
    api: Api, nat: NodeNAT | None
) -> None:
    await api.node("n1", "host1", role=Role.MANAGER, spec=NodeSpec(role=Role.MANAGER), nat=nat)
    found = await api.ok("GET", "/shoal/overview")
    assert sorted(row["Role"] for row in found["Nodes"]) == ["manager", "worker"]
    (problem,) = (
        each for each in found["Problems"] if "host1 was promoted, but is not a manager yet" in each
    )
    assert ("behind NAT (192.0.2.13)" in problem) == (nat is not None)


async def test_a_certificate_that_is_not_renewed_is_told_before_it_ends(api: Api) -> None:
    now = api.manager.clock.now()
    await api.node("n1", "host1")
    await api.node("n2", "host2")
    await api.node("n3", "host3")
    api.manager.known = Observed(
        certificates={
            "n1": Certificate(expires=now + 50 * HOUR, overdue=now + HOUR),
            "n2": Certificate(expires=now + 50 * HOUR + SECOND, overdue=now - HOUR),
            "n3": Certificate(expires=now + 90 * HOUR, overdue=now + HOUR),
        },
        refused={"n3": "no external CA answers"},
    )
    problems = (await api.ok("GET", "/shoal/overview"))["Problems"]
    assert not [words for words in problems if "host1" in words]
    (late,) = [words for words in problems if "host2" in words]
    assert late.startswith("Node host2 could not renew its certificate, which expires in 2 days")
    (refused,) = [words for words in problems if "host3" in words]
    assert "without a valid certificate: no external CA answers. Fix the cause;" in refused


async def test_a_crash_loop_is_told_between_two_crashes_too(api: Api) -> None:
    await api.node("n1", "host1")
    await api.service("web")
    now = api.manager.clock.now()
    again = RestartHistory(count=3, streak=3)
    failed = {
        "error": "task: non-zero exit (3)",
        "reason": "exit-code",
        "container": ContainerStatus(exit_code=3),
    }
    await running(api, "web", 1, state=TaskState.FAILED, **failed)
    await running(api, "web", 2, slot=1, restarts=again, running_at=now)
    api.manager.chunks = [
        LogChunk(request=1, task_id="web1", timestamp=1, stream=2, data=b"starting\nno <b>database\x1b\n\n")
    ]
    for _ in range(2):
        found = await api.ok("GET", "/shoal/overview")
        assert found["Problems"][-1] == (
            "Service web: 1 of 1 running. Task web.1: 3 tasks in a row exited soon after starting: it failed "
            '(exit code 3); it wrote "no <b>database". `shoal service logs web1` '
            "shows the task's output."
        )
    assert len(api.manager.log_requests) == 1  # an ended run writes nothing more


async def test_a_team_sees_its_own(api: Api) -> None:
    for name in ("shop", "blog"):
        await api.service(f"{name}_web", Labels={STACK: name})
    await api.node("n1", "host1")
    await running(api, "blog_web", 1)
    full = NodeUsage(at=1, memory=99, memory_total=100, tasks={"blog_web1": TaskUsage(memory=90)})
    api.manager.known = Observed(used={"n1": Used(full, None, {}, 0)})
    who = {CALLER: Caller("ann", UserRole.VIEWER, ("shop",)).header()}
    for _ in range(2):
        found = await api.ok("GET", "/shoal/overview", **who)
        assert [row["Name"] for row in found["Services"]] == ["shop_web"]
        assert "blog" not in str(found)
        assert "Node host1: 99% of its memory is in use" in str(found["Problems"])
        assert len((await api.ok("GET", "/shoal/overview"))["Services"]) == 2
    assert (await api("GET", "/shoal/overview?service=blog_web", **who))[0] == 404
