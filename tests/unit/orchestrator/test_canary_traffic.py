"""Each version of a service gets its own traffic; what can't follow a version is refused or gets a
warning."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import (
    Endpoint,
    GoodVersion,
    Network,
    NetworkAttachment,
    Rollout,
    Service,
    Task,
    TaskStatus,
    UpdateStatus,
    VirtualIP,
)
from cluster.protocol.dataplane import DataplaneChanges
from cluster.spec import EndpointSpec, NetworkAttachmentConfig, NetworkSpec, PortConfig, ServiceSpec
from cluster.states import TaskState, UpdateState
from manager.acme.decide import hosts_of
from manager.admission.trials import check_trial, trial_warnings
from manager.allocator import check_routes
from manager.dispatcher.dataplane import DataplaneIndex
from manager.dispatcher.records import records
from manager.orchestrator.rollout import returned
from manager.store import Event
from netplane.networks.records import ClusterRecords
from netplane.relays.http_backends import backends
from netplane.relays.http_counts import counts, trial_counts
from netplane.rules.routes import route
from tests.fakes.world import World
from tests.unit.orchestrator.canaries import CONFIG
from tests.unit.orchestrator.updates import spec

OLD, NEW, VIP = "10.0.0.11", "10.0.0.12", "10.0.0.2"


def version(image: str, published: int, port: int, labels: dict[str, str]) -> ServiceSpec:
    ports = [PortConfig(protocol="tcp", target_port=port, published_port=published)]
    found = {f"shoal.{key}": value for key, value in labels.items()}
    return replace(spec(2, image, CONFIG), labels=found, endpoint_spec=EndpointSpec(ports=ports))


GOOD = version("v1", 8083, 80, {"http.host": "m.test,k.test", "http.tls": "acme"})
TRIAL = version("v2", 8085, 81, {"http.host": "m.test,k2.test", "http.tls": "acme"})


def on_trial(trial: ServiceSpec = TRIAL) -> Service:
    ports = (*trial.endpoint_spec.ports, *GOOD.endpoint_spec.ports)
    return Service(
        id="s",
        spec=trial,
        spec_version=2,
        previous_spec=GOOD,
        previous_spec_version=1,
        rollout=Rollout(trial=trial, good=GoodVersion(spec=GOOD, spec_version=1), canary="1"),
        endpoint=Endpoint(ports=ports, virtual_ips=(VirtualIP(network_id="in", address=f"{VIP}/24"),)),
    )


def with_tasks(service: Service) -> World:
    world = World()
    world.node("a")
    world.put(Network(id="in", spec=NetworkSpec(name="ingress", ingress=True)))
    world.put(service)
    for number, (made_of, address) in enumerate(((GOOD, OLD), (TRIAL, NEW)), 1):
        world.put(
            Task(
                id=f"t{number}",
                service_id="s",
                slot=number,
                node_id="a",
                spec=made_of.task_template,
                spec_version=number,
                service_labels=made_of.labels,
                endpoint=Endpoint(spec=made_of.endpoint_spec),
                desired_state=TaskState.RUNNING,
                status=TaskStatus(state=TaskState.RUNNING),
                networks=(NetworkAttachment(network_id="in", addresses=(f"{address}/24",)),),
            )
        )
    return world


def at_a_node(service: Service) -> ClusterRecords:
    found, node = records(with_tasks(service).view, "in"), ClusterRecords()
    node.apply(
        DataplaneChanges(
            networks=(found.network,),
            endpoints=(*found.endpoints.values(),),
            services=(*found.services.values(),),
        )
    )
    return node


def targets(service: Service) -> dict[str | int, dict[str, int]]:
    """The tasks and their ports, by host name and published port."""
    node = at_a_node(service)
    return {
        host: dict.fromkeys(part.backends, part.route.port) | dict(part.ports)
        for part in node.routed(("in", "s"))[VIP].parts
        for host in part.route.hosts
    } | {
        each.port: dict.fromkeys(each.backends, each.target) for each in node.published(("in", "s")).values()
    }


def test_each_version_gets_its_own_names_and_ports() -> None:
    old, new = {OLD: 80}, {NEW: 81}
    assert targets(on_trial()) == {"m.test": old | new, "k.test": old, "k2.test": new, 8083: old, 8085: new}


def test_an_aborted_version_gets_only_what_it_asked_for() -> None:
    back = returned(on_trial(), UpdateStatus(state=UpdateState.ROLLBACK_STARTED))
    back = replace(back, endpoint=replace(back.endpoint, ports=tuple(GOOD.endpoint_spec.ports)))
    assert targets(back) == {"m.test": {OLD: 80, NEW: 81}, "k.test": {OLD: 80}, 8083: {OLD: 80}}


def test_an_update_without_a_canary_asks_each_task_on_its_own_port() -> None:
    assert targets(replace(on_trial(), rollout=None))["k2.test"] == {OLD: 80, NEW: 81}


def test_the_proxy_and_the_rules_keep_the_versions_apart() -> None:
    routed = at_a_node(on_trial()).routed(("in", "s"))
    assert {each.names: each.servers for each in backends(routed)} == {
        ("k.test/",): {f"task_{OLD}_80_http1"},
        ("k2.test/",): {f"trial_{NEW}_81_http1"},
        ("m.test/",): {f"task_{OLD}_80_http1", f"task_{NEW}_81_http1"},
    }
    for rule in (
        f"dport 5 dnat to {OLD}:80",
        f"dport 6 dnat to {NEW}:81",
        f"mod 2 < 1 dnat to numgen inc mod 1 map {{ 0 : {OLD} }} : 80",
    ):
        assert rule in route({}, routed)


def test_requests_for_the_names_of_one_version_count_for_the_service() -> None:
    assert counts("# pxname,hrsp_2xx\ns,1\ns.trial,2\n", {"s": "s"}) == {("s", "2xx"): 3}
    head = "# svname,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,eresp,econ,wretr,wredis\n"
    answer = f"{head}trial,0,1,0,0,2,0,0,0,0\n\n"
    assert trial_counts(answer * 2)["failed"] == 4
    assert trial_counts(f"{answer}No such proxy.\n")["failed"] == 2


def test_the_records_of_tasks_follow_their_service() -> None:
    world = with_tasks(replace(on_trial(GOOD), rollout=None))
    index, before = DataplaneIndex(world.view), world.view.get(Service, "s")
    world.put(on_trial())
    assert not index.apply(world.view, [Event(before, world.view.get(Service, "s"))]).withdrawn
    assert index.networks["in"] == records(world.view, "in")


def test_the_last_good_version_keeps_its_names() -> None:
    assert set(hosts_of(on_trial())) == {"m.test", "k.test", "k2.test"}
    with pytest.raises(InvalidArgument, match="already"):
        check_routes(with_tasks(on_trial()).view, version("v1", 1, 80, {"http.host": "k.test"}), "other")


@pytest.mark.parametrize(
    ("trial", "what"),
    [
        (version("v2", 8083, 81, {}), "target of published port 8083"),
        (version("v2", 8083, 80, {"publish.proxy-protocol": "v2"}), "PROXY protocol"),
        (version("v2", 8083, 80, {"http.host": "m.test", "http.protocol": "h2c"}), "HTTP protocol"),
        (replace(TRIAL, endpoint_spec=EndpointSpec(mode="dnsrr", ports=[])), "endpoint mode"),
    ],
)
def test_what_can_not_be_had_both_ways_is_refused(trial: ServiceSpec, what: str) -> None:
    with pytest.raises(InvalidArgument, match=what):
        check_trial(None, on_trial(trial))
    check_trial(on_trial(trial), on_trial(trial))  # as an earlier release stored it


def test_what_holds_at_once_gets_a_warning() -> None:
    old = Service(id="s", spec=GOOD)
    assert not trial_warnings(old, on_trial())
    trial = version(
        "v2", 8083, 80, {"allow": "80=api", "priority": "5", "ready.cmd": "true", "http.host": "m.test"}
    )
    trial = replace(trial, networks=[NetworkAttachmentConfig(target="n", aliases=["db"])])
    at_once, tls = trial_warnings(old, on_trial(trial))
    assert "shoal.allow, shoal.priority, alias db is not limited to the canary:" in at_once
    assert "http.tls" in tls
