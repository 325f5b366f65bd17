"""The proxy's configuration: users' words are names and paths in it, and nothing else."""

import re

from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.extensions.http import HttpRoute, http_route
from cluster.spec import ServiceSpec
from cluster.validation.combinations import check_extensions
from netplane.model import Routed
from netplane.relays.http_config import Configuration, blamed, certificate_list
from netplane.relays.http_edge import HOST
from netplane.rules import routes
from tests.support.netplane_texts import http_configuration as configuration


def sections_of(found: Configuration, name: str) -> list[str]:
    """The two sections of the backend that has this host name and path."""
    backend = found.layout.routes[name]
    return re.findall(rf"^backend {backend}(?:.once)?\n((?:[ .].*\n)*)", found.text, re.MULTILINE)


def test_each_service_has_a_backend_and_its_names_and_path_lead_to_it() -> None:
    services = {
        "10.0.0.9": Routed("s1", HttpRoute(hosts=("a.example", "*.b.example"), port=80), ("10.0.0.3",)),
        "10.0.0.8": Routed("s2", HttpRoute(hosts=("a.example",), path="/api/", port=8080), ()),
    }
    found = configuration(services)
    owners = {name: found.layout.owners[at] for name, at in map(str.split, found.routes.splitlines())}
    assert owners == {"*.b.example/": "s1", "a.example/": "s1", "a.example/api/": "s2"}
    kept, once = sections_of(found, "a.example/")
    assert " 10.0.0.3:80 weight 1 pool-max-conn -1" in kept
    assert " 10.0.0.3:80 weight 1 pool-max-conn 0" in once
    assert "server" not in "".join(sections_of(found, "a.example/api/"))


def test_by_tls_a_request_in_clear_is_sent_on_but_for_the_authority_s() -> None:
    by_tls = Routed("s1", HttpRoute(hosts=("a.example",), path="/api/", port=80, tls="acme"), ())
    own = Routed("s2", HttpRoute(hosts=("b.example",), port=80, tls="bought"), ())
    plain = Routed("s3", HttpRoute(hosts=("c.example",), port=80), (), sleeps=True)
    services = {"10.0.0.7": by_tls, "10.0.0.8": own, "10.0.0.9": plain}
    found = configuration(services, ("one", "two"), "account", 8443)
    assert "a.example/.well-known/acme-challenge/ acme\n" in found.routes
    backends = ["".join(sections_of(found, name)) for name in ("a.example/api/", "b.example/", "c.example/")]
    sent_on = f"redirect prefix https://%[{HOST}]:8443 code 308 if !secure"
    assert [each.count(sent_on) for each in backends] == [2, 2, 0]
    assert [" 10.0.0.9:80 " in each for each in backends] == [False, False, True]
    assert 'strict-sni alpn h2,http/1.1 crt-list "${CERTIFICATES}"' in found.text
    assert found.certificates == ("one", "two")
    assert "acme" not in configuration(services).routes


def test_each_certificate_is_listed_with_its_own_names_in_lines_that_haproxy_reads() -> None:
    many = tuple(f"{number}.example" for number in range(150))
    lines = certificate_list(("one", "two"), (many, ("*.b.example",)))
    assert lines == [("one", many[:100]), ("one", many[100:]), ("two", ("*.b.example",))]
    paths = ["/proc/self/fd/4", "/proc/self/fd/49"]
    listed = "'crt-list' : error processing line {} in file '/proc/self/fd/50' : no"
    assert blamed("unable to load SSL certificate from '/proc/self/fd/49'", paths) == 1
    assert [blamed(listed.format(line), paths) for line in (1, 2, 3)] == [0, 1, None]
    assert blamed("parsing [/proc/self/fd/47:1] : unknown keyword", paths) is None


_WORDS = st.text(st.sampled_from("ab.*/-%${}\"'\\#\n\t ,:é"), max_size=12)


@given(_WORDS, st.one_of(st.just("/"), _WORDS.map("/{}".format)))
def test_no_word_of_a_user_is_a_word_of_the_configuration(host: str, path: str) -> None:
    labels = {"shoal.http.host": host, "shoal.http.path": path, "shoal.http.port": "80"}
    spec = ServiceSpec(name="web", labels=labels)
    try:
        check_extensions(spec)
    except InvalidArgument:
        return
    route = http_route(spec)
    assert route is not None
    found = configuration({"10.0.0.9": Routed("s1", route, ())})
    plain = configuration({"10.0.0.9": Routed("s1", HttpRoute(hosts=("plain",), port=80), ())})
    assert found.text == plain.text
    lines = found.routes.split("\n")
    assert len(lines) == len(route.hosts) + 1
    assert all(re.fullmatch(r"[^\s#]+ b0-\w+", line) for line in lines[:-1])


def test_the_host_leads_its_own_connections_to_tasks_in_turn() -> None:
    route = HttpRoute(hosts=("a",), port=80)
    none, two = Routed("s", route, ()), Routed("s", route, ("10.0.0.3", "10.0.0.4"))
    assert routes.route({}, {"10.0.0.9": none}) == (
        "add chain ip shoal http_10_0_0_9\n"
        "add rule ip shoal http_10_0_0_9 meta l4proto 6 reject with tcp reset\n"
        "add element ip shoal http { 10.0.0.9 : goto http_10_0_0_9 }\n"
    )
    assert routes.route({"10.0.0.9": none}, {"10.0.0.9": two}) == (
        "flush chain ip shoal http_10_0_0_9\n"
        "add rule ip shoal http_10_0_0_9 meta l4proto 6 dnat to "
        "numgen inc mod 2 map { 0 : 10.0.0.3, 1 : 10.0.0.4 } : 80\n"
        "add rule ip shoal http_10_0_0_9 meta l4proto 6 dnat to 10.0.0.3:80\n"
    )
    assert routes.route({"10.0.0.9": two}, {}) == (
        "delete element ip shoal http { 10.0.0.9 }\n"
        "flush chain ip shoal http_10_0_0_9\n"
        "delete chain ip shoal http_10_0_0_9\n"
    )
    assert routes.route({"10.0.0.9": two}, {"10.0.0.9": two}) == ""
    asleep = Routed("s", route, (), sleeps=True)
    assert "add @asked_by_http { ip daddr }\nadd rule ip shoal http_10_0_0_9 drop\n" in routes.route(
        {}, {"10.0.0.9": asleep}
    )
