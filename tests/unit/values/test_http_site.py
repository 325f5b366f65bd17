"""Named routes and their options: what labels mean, what is refused, and what nodes are told."""

import base64

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import HTTP, Redirect, acme_secret, http_routes, is_acme_secret, routed_names
from cluster.extensions.options import Option
from cluster.extensions.registry import label_warnings
from cluster.objects import Secret, Service
from cluster.objects.service import GoodVersion, Rollout, UpdateStatus
from cluster.spec import SecretSpec, ServiceSpec
from cluster.states import UpdateState
from cluster.validation.combinations import check_extensions
from cluster.validation.handover import without_claims
from cluster.values.htpasswd import users_of
from manager.acme.decide import hosts_of
from manager.dispatcher.records import http_keys
from manager.dispatcher.versions import served_routes, untried_names
from manager.rbac.owners import routes_of
from manager.store import Transaction, View
from tests.support.htpasswd import HASHES

BCRYPT = HASHES["bcrypt"]


def site(options: str) -> ServiceSpec:
    pairs = f"host=a.test port=80 {options}".split()
    return ServiceSpec(name="web", labels=dict(f"shoal.http.{each}".split("=", 1) for each in pairs))


def test_a_named_route_inherits_all_but_what_belongs_to_the_path() -> None:
    first, api, www = http_routes(
        site(
            "path=/a strip-prefix=true tls=acme password=staff rate=5/min api.port=81 api.path=/api "
            "www.host=www.a.test www.redirect=A.test www.password=off"
        )
    )
    assert api == replace(first, name="api", port=81, path="/api/", strip_prefix=False)
    assert (api.password, api.rate, api.tls) == ("staff", (5, 60), "acme")
    assert (www.names, www.redirect, www.guarded) == (("www.a.test/",), Redirect(host="a.test"), False)


def test_claims_and_certificates_are_of_all_routes() -> None:
    spec = site("w.host=*.b.test w.tls=acme")
    assert [each.host for each in routes_of(spec)] == ["a.test", "*.b.test"]
    assert hosts_of(Service(id="s", spec=spec)) == ("*.b.test",)
    assert acme_secret("*.b.test") == "acme._.b.test"
    assert is_acme_secret("acme._.b.test")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("api.port=81", "two routes of the service ask for a.test/"),
        ("api.path=api", "label shoal.http.api.path: write the beginning of a path"),
        ("API.path=/api", "with a NAME in lower case"),
        ("path=/api,/ws", "a route has one path"),
        ("x.path=/api/*", "did you mean /api/?"),
        ("path=/a/../b", "clients take . and .. out"),
        ("redirect=a.test", "leads back to its own route"),
        ("x.path=/d x.redirect=/d", "leads back to its own route"),
        ("x.path=/d x.redirect=/d/", "which takes all of /d/"),
        ("redirect=https://b.test/?a=1", "keeps the request's own query"),
        ("redirect=ftp://b.test", "write example.org,"),
        ("redirect=//b.test", "write the beginning of a path"),
        ("password=ann:sesame", "write the name of a secret"),
        ("password=", "write the name of a secret"),
        ("allow=", "write addresses or subnets"),
        ("allow=10.0.0.1/8", "write addresses or subnets"),
        ("max-body=0", "write a size"),
        ("rate=20", "requests as 20/s"),
        (" ".join(f"r{number}.path=/{number}" for number in range(20)), "21 routes are too many"),
    ],
)
def test_what_is_refused(options: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        check_extensions(site(options))
    assert message in str(refused.value)
    assert "sesame" not in str(refused.value)


def test_a_stored_path_keeps_its_meaning_and_gets_a_warning() -> None:
    stored = site("path=/api,/ws")
    assert routed_names(stored) == ("a.test/api,/ws/",)
    assert "a route has one path" in label_warnings(stored)[0]


def test_a_bad_guard_switches_all_routes_off() -> None:
    assert http_routes(site("admin.path=/admin admin.allow=office")) == ()


def test_a_second_way_to_a_guarded_port_gets_a_warning() -> None:
    guarded = "admin.path=/admin admin.password=staff"
    assert label_warnings(site(guarded)) == []
    assert "is open at a.test/v1/" in label_warnings(site(f"{guarded} v1.path=/v1 v1.strip-prefix=true"))[0]


def test_routes_keep_their_options_when_the_first_is_handed_over() -> None:
    spec = site("tls=acme a.path=/a a.password=staff a.sticky=true a.protocol=h2c b.path=/b b.port=81")
    _, a, b = http_routes(spec)
    assert http_routes(without_claims(spec, {"a.test/"})) == (replace(a, name=""), b)


def test_a_canary_holds_options_back_but_no_new_guard() -> None:
    new = site("password=staff sticky=true api.path=/api")
    rollout = Rollout(trial=new, good=GoodVersion(spec=site("allow=::1")), canary="1")
    service = Service(id="s", spec=new, rollout=rollout)
    both, api = served_routes(service)
    assert (both.password, both.allow, both.sticky, api.name) == ("staff", ("::1/128",), False, "api")
    assert untried_names(service) == ("a.test/api/",)


def test_nodes_get_the_users_of_valid_secrets_only() -> None:
    tx = Transaction(View.empty())
    for name, text in (("Staff", f"ann:{BCRYPT}"), ("bad", "ann:sesame")):
        tx.create(Secret(id=name, spec=SecretSpec(name=name, data=base64.b64encode(text.encode()).decode())))
    routes = http_routes(site("password=staff a.path=/a a.password=bad b.path=/b b.password=lost"))
    assert http_keys(tx.commit(1, 0)[0], routes).passwords == {"staff": {"ann": BCRYPT}}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_users_are_read_as_people_save_them(encoding: str) -> None:
    text = "# staff\r\n\r\n" + "\r\n".join(f"{user}:{hashed} " for user, hashed in HASHES.items())
    assert users_of(text.encode(encoding)) == HASHES


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("\n", "no user"),
        ("\nann:$apr1$salt$0123456789012345678901", "line 2: this is no hash by bcrypt"),
        (f"a n:{BCRYPT}", "write USER:HASH"),
        (f"ann:{BCRYPT}\nann:{BCRYPT}", "twice"),
        (f"ann:{BCRYPT.replace('$05$', '$14$')}", "cost must be 4 to 10"),
        pytest.param("".join(f"u{n}:{BCRYPT}\n" for n in range(513)), "too slow together", id="many"),
    ],
)
def test_users_that_are_refused(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        users_of(text.encode())


@given(st.sampled_from(HTTP.options), st.text("a/.:%$' \n\"\\#,1s", max_size=12))
def test_no_value_brings_a_blank_or_a_line_end_to_the_proxy(option: Option[object], text: str) -> None:
    labels = {**(site("x.path=/x").labels or {}), f"shoal.http.x.{option.label.split('.')[-1]}": text}
    for route in http_routes(ServiceSpec(labels=labels)):
        to = route.redirect or Redirect()
        assert set("".join((*route.names, *route.allow, route.password, to.host, to.path))).isdisjoint(
            ' \n"\\#'
        )


@pytest.mark.parametrize(
    ("options", "target"),
    [
        ("b.path=/docs b.redirect=/docs/v2", "a.test/docs/v2/"),
        ("b.host=*.b.test b.redirect=www.b.test", "www.b.test/"),
        ("b.path=/docs b.redirect=/docs/v2 c.path=/docs/v2", ""),
        ("b.host=*.a.test b.redirect=a.test", ""),
        ("b.path=/docs b.redirect=/docs2", ""),
        ("b.path=/docs b.redirect=a.test:81/docs/v2", ""),
    ],
)
def test_a_redirect_into_its_own_route_gets_a_warning(options: str, target: str) -> None:
    words = f"label shoal.http.b.redirect goes in a circle, unless another service takes {target}"
    assert label_warnings(site(options)) == ([words] if target else [])


def test_keep_alive_rests_while_tasks_of_another_version_may_serve() -> None:
    def kept(**fields) -> list[bool]:
        return [route.keep_alive for route in served_routes(Service(id="s", spec=on, **fields))]

    off, on = site(""), site("keep-alive=true")
    other = replace(off, task_template=replace(off.task_template, force_update=1))
    assert kept() == kept(previous_spec=off) == [True]
    assert kept(previous_spec=other) == [False]
    for state in UpdateState:
        ended = state in (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
        assert kept(previous_spec=other, update_status=UpdateStatus(state=state)) == [ended]
    assert kept(rollout=Rollout(trial=on, good=GoodVersion(spec=on), canary="1")) == [False]
