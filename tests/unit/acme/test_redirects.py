"""Plain HTTP is redirected only once HTTPS can work."""

from cluster.extensions.http import HttpRoute
from cluster.objects import Service
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec
from manager.allocator.routes import https_warnings
from netplane.model import Routed
from netplane.relays.http_backends import backends
from netplane.relays.http_redirects import DELAY_SECONDS, UNLESS_PLAIN, Redirects

ROUTE = HttpRoute(hosts=("a.test",), tls="acme")


def test_a_redirect_begins_after_the_certificate_and_outlasts_it() -> None:
    redirects = Redirects()
    assert redirects.flags([HttpRoute(hosts=("a.test",))], (), 0) == {}
    assert redirects.flags([ROUTE], (), 0) == {"a.test/plain": "1"}
    assert not redirects.pending
    assert redirects.flags([ROUTE], {"acme.a.test"}, 10) == {"a.test/plain": "1"}
    assert redirects.pending
    assert redirects.flags([ROUTE], {"acme.a.test"}, 10 + DELAY_SECONDS) == {}
    assert not redirects.pending
    assert redirects.flags([ROUTE], (), 100) == {}


def test_neither_a_restart_nor_a_waiting_wildcard_ends_a_redirect() -> None:
    routes = [ROUTE, HttpRoute(hosts=("*.test",), tls="acme")]
    redirects = Redirects()
    assert redirects.flags(routes, (), 0) == {}
    redirects.flags([ROUTE, HttpRoute(hosts=("*.test",))], (), 1)
    assert redirects.flags(routes, {"acme.a.test"}, 2) == {"*.test/plain": "1", "a.test/plain": "0"}


def test_a_route_with_a_password_is_never_plain() -> None:
    guarded = HttpRoute(hosts=("b.test",), tls="acme", password="staff")
    found = backends({"10.0.0.7": Routed("a", ROUTE, ()), "10.0.0.8": Routed("b", guarded, ())})
    assert [UNLESS_PLAIN in each.options.rules for each in found] == [True, False]


def test_a_plan_warns_only_if_a_site_goes_back_to_plain_http() -> None:
    plain = {"shoal.http.host": "a.test", "shoal.http.port": "80"}
    secure = Service(id="s", spec=ServiceSpec(labels=plain | {"shoal.http.tls": "acme"}))
    port = EndpointSpec(ports=[PortConfig(published_port=80, target_port=80)])
    specs = ServiceSpec(labels=plain), ServiceSpec(endpoint_spec=port), secure.spec, ServiceSpec()
    assert [len(https_warnings(Service(id="s", spec=each), secure)) for each in specs] == [1, 1, 0, 0]
