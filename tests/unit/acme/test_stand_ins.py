"""A site stays up while it waits for a certificate or hands over its port, or else the plan says so."""

import base64
import time

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import HttpRoute, http_routes, stand_in_name
from cluster.objects import Cluster, Endpoint, Node, NodeDescription, NodeStatus, Secret, Service, StoreObject
from cluster.objects.ingress import Ingress
from cluster.pki.http_certificates import certificate_of
from cluster.seams import SECOND
from cluster.spec import EndpointSpec, PortConfig, SecretSpec, ServiceSpec
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from manager.allocator.shared_ports import as_routed, handover_warnings
from manager.allocator.stand_ins import with_stand_ins
from manager.dispatcher.records import http_keys
from manager.explain.http import unreached
from manager.store import Transaction, View
from manager.versions.payloads import check_unused
from netplane.relays.http_keyring import served_hosts
from tests.support.certificates import certificate

NOW = time.time_ns()
NODE = Node(
    id="n",
    status=NodeStatus(state=NodeState.READY),
    description=NodeDescription(hostname="n", http_port=80, https_port=443),
)
PORT = PortConfig(published_port=80, target_port=80)
PUBLISHED = Service(id="s", spec=ServiceSpec(name="web", endpoint_spec=EndpointSpec(ports=[PORT])))


def secret(id: str, name: str, stack: str = "shop", begin: int = NOW) -> Secret:
    data = base64.b64encode(certificate("a.test", begin).encode()).decode()
    return Secret(id=id, spec=SecretSpec(name=name, data=data, labels={STACK: stack}))


OWN, ISSUED = secret("own", "tls"), secret("issued", "acme.a.test")


def web(tls: str, stack: str = "shop", host: str = "a.test") -> Service:
    labels = {"shoal.http.host": host, "shoal.http.port": "80", "shoal.http.tls": tls, STACK: stack}
    return Service(id="s", spec=ServiceSpec(name="web", labels=labels))


def state(*objects: StoreObject) -> View:
    tx = Transaction(View.empty())
    for each in objects:
        tx.create(each)
    return tx.commit(1, 0)[0]


def updated(view: View, service: Service, *versions: Service) -> Service:
    for each in versions:
        service = with_stand_ins(view, service, replace(service, spec=each.spec), NOW)
    return service


def sent(service: Service, *secrets: Secret) -> tuple[str, ...]:
    return http_keys(state(service, *secrets), http_routes(service.spec)).secrets


def test_the_former_certificate_is_in_use_until_the_new_one_is_issued() -> None:
    service = updated(state(OWN), web("tls"), web("acme"), web("acme"))
    assert sent(service, OWN) == ("own",)
    assert sent(service, secret("renewed", "tls")) == ("renewed",)
    with pytest.raises(InvalidArgument, match="in use"):
        check_unused(state(service, OWN), OWN)
    assert sent(service, OWN, ISSUED) == ("issued",)
    check_unused(state(service, OWN, ISSUED), OWN)
    assert updated(state(OWN, ISSUED), service, web("acme")).stand_ins == ()


def test_an_expired_certificate_does_not_replace_it() -> None:
    expired = secret("expired", "acme.a.test", begin=NOW - 400 * 86400 * SECOND)
    service = updated(state(OWN, expired), web("tls"), web("acme"))
    assert http_keys(state(service, OWN, expired), ()).stand_ins == {"a.test": "own"}


def test_it_serves_no_other_stack_or_name() -> None:
    service = updated(state(OWN), web("tls"), web("acme"))
    assert sent(service, secret("theirs", "tls", "other")) == ()
    for later in (web("acme", stack="other"), web("acme", host="b.test"), web("off")):
        assert sent(updated(state(OWN), service, later), OWN) == ()
    name, wildcard = stand_in_name("a.x.test"), certificate_of(certificate("*.x.test", NOW).encode())
    routes = [HttpRoute(hosts=("a.x.test", "b.x.test"), tls="acme")]
    assert served_hosts(routes, {name: wildcard}, teams=True) == {name: ("a.x.test",)}


@pytest.mark.parametrize(("before", "words"), [("off", "(plain HTTP is"), ("tls", "secret tls is served")])
def test_the_warning_says_what_is_served_meanwhile(before: str, words: str) -> None:
    view = state(OWN, NODE)
    assert words in str(unreached(view, updated(view, web(before), web("acme"))))
    assert "until then" not in str(unreached(view, web("acme")))


def test_a_plan_warns_of_the_outage_of_a_handover() -> None:
    assert "whole site goes down" in str(handover_warnings(state(), PUBLISHED, web("off"), NOW))
    assert "until the certificate" in str(handover_warnings(state(NODE), PUBLISHED, web("acme"), NOW))
    for tls in ("off", "tls", "acme"):
        assert handover_warnings(state(NODE, OWN, ISSUED), PUBLISHED, web(tls), NOW) == []


def test_a_route_lasts_until_its_service_has_the_port_back() -> None:
    view = state(Cluster(id="c", ingress=Ingress(enabled=True, shared_ports=((80, "web"),))))
    back = replace(PUBLISHED, previous_spec=web("off").spec, endpoint=Endpoint())
    assert as_routed(view, back).spec == web("off").spec
    assert as_routed(view, replace(back, endpoint=Endpoint(ports=(PORT,)))).spec == PUBLISHED.spec
