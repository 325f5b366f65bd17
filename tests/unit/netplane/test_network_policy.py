"""The label of a network policy is read, refused where it would not hold, and told to the nodes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions import network_policy
from cluster.extensions.network_policy import LABEL, Rule, called, policy, read
from cluster.objects import (
    Cluster,
    EngineDescription,
    Network,
    NetworkAttachment,
    Node,
    Service,
    Task,
    TaskStatus,
)
from cluster.objects.user import User
from cluster.spec import (
    ContainerSpec,
    EndpointSpec,
    NetworkAttachmentConfig,
    NetworkSpec,
    PortConfig,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import TaskState
from cluster.validation.specs import check_service
from cluster.values.ports import Protocol
from cluster.values.stack_label import STACK
from manager.allocator.network_policy import check_enforced, wall_warnings
from manager.dispatcher.dataplane import DataplaneIndex
from manager.dispatcher.records import endpoint_records, records
from manager.store import Transaction, View
from tests.unit.scheduler.cluster_of import node, task

names = st.from_regex(r"\*|(stack:)?[a-z0-9][a-z0-9_.-]{0,8}", fullmatch=True)
ports = st.lists(st.integers(1, 65535), min_size=2, max_size=2).map(sorted)
rules = st.builds(
    lambda both, protocol, callers: Rule(both[0], both[1], protocol, tuple(callers)),
    ports,
    st.sampled_from(Protocol),
    st.lists(names, min_size=1, max_size=3, unique=True),
)
pieces = st.sampled_from(
    ["80", "0", "99999", "-", "/udp", "=", "=", "+", ",", "*", "stack:", "a", " ", "\n", "٣", '"']
)


@given(st.lists(rules, min_size=1, max_size=5))
def test_rules_are_read_as_they_were_written(written: list[Rule]) -> None:
    assert read(network_policy.rules_text(written)) == tuple(written)


@given(st.text() | st.lists(pieces, max_size=9).map("".join))
def test_any_text_is_refused_or_means_rules_and_a_stored_one_never_raises(text: str) -> None:
    try:
        found = read(text)
    except InvalidArgument:
        assert policy({LABEL: text}) == ""
    else:
        assert policy({LABEL: text}) == text
        assert read(network_policy.rules_text(found)) == found


def spec(allow: str, *networks: str) -> ServiceSpec:
    attached = [NetworkAttachmentConfig(target=each) for each in networks]
    template = TaskSpec(container_spec=ContainerSpec(image="db"), networks=attached)
    return ServiceSpec(name="a_db", labels={LABEL: allow, STACK: "a"}, task_template=template)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "api",
        "80=",
        "0=a",
        "9-8=a",
        "65536=a",
        "80/icmp=a",
        "80=a b",
        "80=a,",
        "80=stack:",
        "80=" + "a" * 9000,
    ],
)
def test_a_bad_label_is_refused_unless_it_was_stored(text: str) -> None:
    with pytest.raises(InvalidArgument, match=LABEL):
        check_service(spec(text))
    check_service(spec(text), spec(text))


def test_names_in_a_stack_mean_its_own_services() -> None:
    assert called("a_api", "a", "a") == ("*", "stack:a", "api")
    assert called("a_api", "b", "a") == ("*", "stack:b")
    assert called("api", "", "a") == ("*",)
    assert called("a_api", "a", "") == ("*", "stack:a", "a_api")


def state(*more: Node | Service) -> View:
    tx = Transaction(View.empty())
    tx.create(Cluster(id="c"))
    tx.create(Network(id="app", spec=NetworkSpec(name="app", driver="overlay")))
    for name in ("host", "bridge"):
        tx.create(Network(id=name, spec=NetworkSpec(name=name, driver=name), driver=name, predefined=True))
    for each in more:
        tx.create(each)
    return tx.commit(1, 1)[0]


def test_a_policy_is_refused_in_networks_where_nothing_filters() -> None:
    view = state(node("new"))
    for networks in ((), ("host",), ("bridge",)):
        with pytest.raises(InvalidArgument, match="can't be enforced"):
            check_enforced(view, spec("80=api", *networks))
    check_enforced(view, spec("80=api", "app"))
    check_enforced(
        view, replace(spec("80=api"), endpoint_spec=EndpointSpec(ports=[PortConfig(target_port=1)]))
    )


def test_a_policy_that_an_earlier_release_stored_does_not_stop_other_changes() -> None:
    view = state(node("new"))
    check_enforced(view, spec("80=api"), spec("80=api"))
    for stored in (spec("80=api", "app"), spec("81=api")):
        with pytest.raises(InvalidArgument, match="can't be enforced"):
            check_enforced(view, spec("80=api"), stored)


def with_team(*more: Node | Service | Task) -> View:
    tx = Transaction(state())
    tx.update(replace(tx.get(Cluster, "c"), users=(User(name="ann", role="deployer", stacks=("a",)),)))
    for each in more:
        tx.create(each)
    return tx.commit(2, 2)[0]


def of_release(id: str, *knows: str) -> Node:
    plain, engine = node(id), EngineDescription(version="0.2.0", knows=knows)
    return replace(plain, description=replace(plain.description, engine=engine))


def test_tasks_that_run_on_when_their_service_goes_to_a_team_are_told() -> None:
    before, after = (replace(spec(""), labels={STACK: stack}) for stack in ("ops", "a"))
    (warning,) = wall_warnings(with_team(), after, before)
    assert "update --force" in warning
    assert not list(wall_warnings(with_team(), after, after))


@pytest.mark.parametrize(
    ("networks", "told"),
    [("ingress inside", ["ingress"]), ("ingress inside app", []), ("ingress", []), ("inside", [])],
)
def test_all_nodes_are_told_of_a_task_that_may_only_answer(networks: str, told: list[str]) -> None:
    view = state(
        Network(id="ingress", spec=NetworkSpec(name="ingress", ingress=True)),
        Network(id="inside", spec=NetworkSpec(name="inside", internal=True)),
    )
    attached = tuple(NetworkAttachment(network_id=id, addresses=("10.0.0.5/24",)) for id in networks.split())
    runs = replace(task("t"), node_id="n", networks=attached, status=TaskStatus(state=TaskState.ASSIGNED))
    assert [id for id, each in endpoint_records(view, runs).items() if each.internal] == told


def test_records_tell_policies_and_follow_users() -> None:
    view = state(Service(id="s", spec=spec("80=api", "app")))
    index = DataplaneIndex(view)
    told = index.networks["app"].services["s"]
    assert (told.stack, told.allow) == ("a", "80=api")
    for users, teams in (((User(name="ann", role="deployer", stacks=("b", "a")),), ("a", "b")), ((), ())):
        tx = Transaction(view)
        cluster = tx.cluster()
        assert cluster is not None
        tx.update(replace(cluster, users=users))
        view, events = tx.commit(2 if users else 3, 1)
        assert "app" in index.apply(view, events).networks
        network = index.networks["app"].network
        assert network is not None
        assert network.teams == teams
        assert index.networks["app"] == records(view, "app")
