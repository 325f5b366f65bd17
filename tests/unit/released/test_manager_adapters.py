"""The manager's adapters do what the earlier functions and members did."""

import random
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cluster import defaults
from cluster.api.filters import Filters
from cluster.errors import NotFound, OutOfSequence
from cluster.objects import (
    Node,
    NodeDescription,
    NodeStatus,
    ReplicatedVolume,
    Secret,
    Service,
    Task,
    VolumeCopy,
)
from cluster.spec import (
    ContainerSpec,
    GlobalMode,
    ReplicatedMode,
    SecretSpec,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import NodeState
from cluster.validation.specs import check_service
from manager.acme import decide
from manager.acme.controller import Authority, CertificateController
from manager.controller.board import AUTOSCALER, CERTIFICATES
from manager.controller.plan import Plan
from manager.core import Core
from manager.dispatcher.dataplane import Delta
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.registration import mark_down
from manager.dispatcher.session import Session
from manager.dispatcher.term import Term
from manager.dispatcher.withdrawals import Withdrawals
from manager.explain import http
from manager.orchestrator import orchestrator, reaper
from manager.orchestrator.updates import canary
from manager.overview.overview import Overviews
from manager.raft.engine import Raft
from manager.raft.membership import Change, Learner
from manager.raft.timing import RaftLimits
from manager.store import Store, View
from manager.store.events import Event, Watch
from manager.store.transaction import Transaction
from tests.fakes import raft_world
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

RNG = random.Random(1)


def view_of(*objects) -> View:
    tx = Transaction(View.empty())
    for each in objects:
        tx.create(each)
    return tx.commit(1, 0)[0]


def service(name: str, replicas: int = 2, **labels: str) -> Service:
    mode = (
        ServiceMode(replicated=ReplicatedMode(replicas=replicas))
        if replicas
        else ServiceMode(global_=GlobalMode())
    )
    task = TaskSpec(container_spec=ContainerSpec(image="nginx"))
    labels = {f"shoal.{key.replace('_', '.')}": value for key, value in labels.items()}
    return Service(id=name, spec=ServiceSpec(name=name, labels=labels, mode=mode, task_template=task))


def test_names_that_were_gone() -> None:
    from manager.api.lookup import find_config, find_secret
    from manager.following.decide import goes_on_at

    from manager.api.workloads.services import scaled_by_load

    view = view_of(Secret(id="s1", spec=SecretSpec(name="key")))
    assert find_secret(view, "key").id == "s1"
    with pytest.raises(NotFound):
        find_config(view, "key")
    nodes = {"b": Node(id="b", status=NodeStatus(state=NodeState.READY))}
    volume = ReplicatedVolume(id="v", node_id="a", most_copies=1, copies=(VolumeCopy(node_id="b", at=1),))
    assert (goes_on_at(nodes, volume), goes_on_at({}, volume)) == ("b", "")
    scaled = {"scale_min": "1", "scale_max": "9", "scale_cpu": "50%"}
    kept, (warning,) = scaled_by_load(service("web", 5, **scaled), *[service("web", 2, **scaled).spec] * 2)
    assert kept.mode.replicated.replicas == 5
    assert "keeps 5 replicas, not 2" in warning
    assert defaults.DEFAULT_UPDATE.parallelism == 1
    assert reaper.history_limit(None) == 5
    check_service(service("web").spec, {"a": "b"})


def test_a_transaction_forks_and_applies_changes() -> None:
    view = view_of(Node(id="a"), Node(id="b"))
    tx = Transaction(view)
    tx.create(Node(id="c"))
    fork = tx.fork()
    mark_down(fork, "a", "silent")
    fork.delete(Node, "b")
    assert tx.count(Node) == 3
    again = Transaction(view)
    for change in fork.changes():
        again.apply(change)
    assert again.changes() == fork.changes()
    assert again.get(Node, "a").status.down_at > 0
    with pytest.raises(OutOfSequence):
        Transaction(View.empty()).apply(fork.changes()[-1])
    watch = Watch((Node,))
    watch.publish((event := Event(None, Node(id="a"), 1, 0), Event(None, Task(id="t"), 1, 0)))
    assert list(watch.pending()) == [(event,)]


async def test_each_of_the_first_orchestrators_keeps_to_its_mode() -> None:
    store = Store(clock := ManualClock(), RNG)
    store.bind(LocalProposer(store))
    await store.update(lambda tx: [tx.create(service("web")), tx.create(service("agent", 0))])
    replicated = orchestrator.ReplicatedOrchestrator(store, clock, RNG)
    others = [
        orchestrator.GlobalOrchestrator(store, clock, RNG),
        orchestrator.JobOrchestrator(store, clock, RNG),
    ]
    assert [each.on_node_change(store.view()) for each in (replicated, *others)] == [set(), {"agent"}, set()]
    for each, tasks in zip((*others, replicated), (0, 0, 2), strict=True):
        await each.start(store.view())
        await each.reconcile()
        assert store.view().count(Task) == tasks
    assert replicated.explain("web") == replicated.decide(store.view(), "web").notes
    situation = Mock(service=service("web", 4, release_canary="1"), now=0)
    assert canary.more(Plan(), situation, [Mock(runnable=())] * 4) == 1


async def test_a_manager_answers_for_its_dispatcher_and_its_board() -> None:
    core = Core("m1", "127.0.0.1:2377", ManualClock(), RNG)
    core.leading, core.error = lambda: True, lambda: "disk full"
    core.board.reasons[AUTOSCALER]["web"], core.board.reasons[CERTIFICATES]["a.example"] = "load", "refused"
    assert (core.scaled_because("web"), core.certificate_trouble("a.example")) == ("load", "refused")
    assert core.observed().trouble == core.trouble() == "disk full"
    assert core.connected_agents == set()
    assert core.has_left("n1") is False
    assert core.key_keeper == core.key_store
    core.agents.diagnose = AsyncMock(return_value="well")
    assert await core.diagnose("n1") == "well"


async def test_certificates_are_due_unless_paused_and_got_in_one_call() -> None:
    view = view_of(service("web", http_host="a.example,b.example", http_port="80", http_tls="acme"))
    assert decide.due(view, {}, paused={"a.example"}, now=0) == "b.example"
    assert decide.due(view, {}, ["a.example"], 0) == "a.example"
    authority = Mock(order=AsyncMock(return_value="order"), complete=AsyncMock(return_value="PEM"))
    assert await Authority.certificate(authority, "account", "a.example") == "PEM"
    authority.complete.assert_awaited_once_with("account", "a.example", "order", dns=None)


async def test_the_dispatchers_parts() -> None:
    term = Term(Store(clock := ManualClock(), RNG), clock, RNG)
    term.sessions.add(session := Session("s1", Mock(node_id="n1"), Mock()))
    term.drained()
    assert not session.tasks_touched
    assert term.logs is term.inquiries.logs
    withdrawals = Withdrawals()
    withdrawals.inherit(Task(id="t1"), ["n1"], 0)
    withdrawals.start("t2", 0, ["n1"])
    withdrawals.start("t3", 0)
    assert withdrawals.tell([session], tuple, lambda _: ()) == ["t3"]
    assert (list(withdrawals.held), withdrawals.expire(10**12)) == (["t1"], ["t1", "t2"])
    assert (Delta(set(), {"n1"}).peers, Delta(peers={"n1"}).empty, Delta().empty) == (True, False, True)


def test_a_raft_node_has_the_members_of_its_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    def first_form(*, environment, **others):
        fields = {name: getattr(environment, name) for name in ("timing", "limits", "clock", "random")}
        return node_class(**fields, **others)

    node_class = raft_world.RaftNode
    monkeypatch.setattr(raft_world, "RaftNode", first_form)
    world = raft_world.World()
    world.elect("A")
    node, answers = world["A"].node, []
    assert (node.leader_id(), node.elections.leader().id, node.reporting.members()) == (
        "A",
        "A",
        world.members,
    )
    node.propose(b"entry", lambda result, error: answers.append(error))
    node.hand_over("nobody", lambda result, error: answers.append(error))
    world.rounds()
    assert sorted(type(each).__name__ for each in answers) == ["InvalidArgument", "NoneType"]
    kind, _, peer = Change("add", "D", "there").engine_request()
    assert (kind, Learner(peer, print, 5, 0).peer.address) == ("add", "there")


async def test_raft_takes_its_environment_field_by_field(tmp_path: Path) -> None:
    place = {"node_id": "A", "cluster_id": "c", "address": "A", "directory": tmp_path}
    raft = Raft(
        **place, state_machine=Mock(), network=Mock(), limits=RaftLimits(max_entry=3), own_thread=False
    )
    with pytest.raises(Exception, match="3"):
        await raft.propose(b"four")


async def test_reasons_that_were_callbacks_reach_the_board() -> None:
    web = service("web", http_host="a.example", http_port="80", http_tls="acme")
    view = view_of(
        web,
        Node(id="n", description=NodeDescription(https_port=443), status=NodeStatus(state=NodeState.READY)),
    )
    assert http.unreached(view, web, lambda host: "refused")[0] == [
        "there is no certificate for a.example yet: refused"
    ]
    made = await Overviews().make(view, view, Observed(), "n", 0, Mock(), load_of=lambda id: f"{id} is busy")
    assert made.services[0].load == "Web is busy."
    controller = CertificateController(Store(clock := ManualClock(), RNG), clock, RNG, Mock())
    controller.reasons["a.example"] = "refused"
    assert controller.trouble("a.example") == "refused"
    assert (await Term.begin(controller.store, clock, RNG, "n", Mock())).sessions == {}


def test_filters_on_labels() -> None:
    filters = Filters({"label": ["a="], "node.label": ["b=1"]})
    assert filters.labels({"b": "1"}, "node.label")
    assert filters.exact_labels({"a": ""}) is True
    assert filters.exact_labels({"a": "1"}) is False
