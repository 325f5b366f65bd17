"""A route without a host name gets one below the base domain, which no other team can take."""

import re
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.objects import Secret, Service
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import SecretSpec
from cluster.validation.base_domain import host_label, is_reserved
from manager.acme.decide import hosts_of
from shoal.daemon.settings.values import acme_directory
from tests.unit.api.manager import Api
from tests.unit.api.teams import (
    ADMIN,
    ANN,
    BOB,
    create,
    new_image,
    route,
    secret,
    service,
    two_teams,
    update,
)

UPDATE, DOMAIN = "/shoal/ingress/update", "apps.example.org"
PORT = {"shoal.http.port": "80"}
SETTINGS = {"Enabled": True, "Domain": " *.Apps.Example.org. ", "AcmeDirectory": "letsencrypt"}
NAMES = st.text("abA-_", min_size=1, max_size=3) | st.text("a-", min_size=30, max_size=40)


async def stored(api: Api, name: str) -> tuple[str | None, str | None, Any]:
    spec = (await api.ok("GET", f"/services/{name}"))["Spec"]
    labels, container = spec["Labels"], spec["TaskTemplate"]["ContainerSpec"]
    return labels.get("shoal.http.host"), labels.get("shoal.http.tls"), container.get("Env")


@given(st.lists(st.tuples(NAMES, NAMES), unique=True, max_size=60))
@example([("a-b", "c"), ("a", "b-c"), ("b-c", "a"), ("c", "a-b"), ("a_b", "c"), ("a", "b_c"), ("A", "b_c")])
def test_each_service_has_a_valid_label_of_its_own(pairs: list[tuple[str, str]]) -> None:
    labels = [host_label(stack, f"{stack}_{name}") for stack, name in pairs]
    assert len(set(labels)) == len(pairs)
    for label in labels:
        assert re.fullmatch("(?!..--)[a-z0-9][a-z0-9-]{0,61}[a-z0-9]", label)
        assert is_reserved(f"{label}.{DOMAIN}", DOMAIN)


def test_labels_never_change() -> None:
    assert host_label("shop-pr-12", "shop-pr-12_web") == "web-shop-pr-12"
    assert host_label("", "blog") == "blog"
    assert host_label("shop", "shop_admin-ui") == "admin-ui-shop--76f305795b50"


async def test_a_team_gets_its_name_with_https_also_below_an_admins_site(api: Api) -> None:
    await two_teams(api)
    assert "has no base domain" in await create(api, service("a_web", PORT), ANN)
    assert (await api.ok("POST", UPDATE, SETTINGS))["Domain"] == DOMAIN
    assert not await create(api, service("site_web", route(f"example.org,{DOMAIN}")), ADMIN)
    assert not await create(api, service("a_web", PORT), ANN)
    assert await stored(api, "a_web") == (f"web-a.{DOMAIN}", "acme", [f"SHOAL_HTTP_HOST=web-a.{DOMAIN}"])
    assert not await create(api, service("a_api", route(f"web-a.{DOMAIN}", "/api")), ANN)
    assert not await create(api, service("a_plain", {**PORT, "shoal.http.tls": "off"}), ANN)
    assert (await stored(api, "a_plain"))[1] == "off"
    assert not await update(api, "a_web", ANN, lambda spec: spec["Labels"].update(route("a.test")))
    assert (await stored(api, "a_web"))[2] == ["SHOAL_HTTP_HOST=a.test"]


async def test_a_deployer_of_a_pattern_names_its_previews_and_not_production(api: Api) -> None:
    await two_teams(api)
    await api.ok("POST", UPDATE, SETTINGS)
    ci = {CALLER: Caller("ci", UserRole.DEPLOYER, ("shop-pr-*",), patterns=("shop-pr-*",)).header()}
    assert not await create(api, service("shop-pr-12_web", PORT), ci)
    assert (await stored(api, "shop-pr-12_web"))[0] == f"web-shop-pr-12.{DOMAIN}"
    assert "is taken" in await create(api, service("shop-pr-12_api", route(f"web-shop.{DOMAIN}")), ci)


@pytest.mark.parametrize("name", ["web-a", "x.web-a", "*", "*.web-a", host_label("a", "a_x-b")])
async def test_no_team_takes_a_name_that_another_may_get(api: Api, name: str) -> None:
    await two_teams(api)
    await api.ok("POST", UPDATE, SETTINGS)
    assert "is taken" in await create(api, service("b_web", route(f"{name}.{DOMAIN}", "/x")), BOB)
    assert not await create(api, service("b_web", route(f"blog.{DOMAIN}")), BOB)


async def test_with_dns_01_all_share_a_certificate_whose_key_no_team_gets(api: Api) -> None:
    await two_teams(api)
    await api.ok("POST", UPDATE, {**SETTINGS, "AcmeDnsDomains": ["example.org"]})
    assert not await create(api, service("a_web", PORT), ANN)
    assert hosts_of(api.manager.store.view().by_name(Service, "a_web")) == (f"*.{DOMAIN}",)
    await api.put(Secret(id="shared", spec=SecretSpec(name=(name := f"acme._.{DOMAIN}"), data="eA==")))
    assert not await create(api, service("b_web", PORT), BOB)
    assert not await update(api, "a_web", ANN, new_image)
    mount = {"Secrets": [secret(name) | {"SecretID": "shared"}]}
    assert await update(api, "a_web", ANN, lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(mount))
    assert await create(api, service("a_key", PORT, **mount), ANN)
    assert await create(api, service("a_other", {**route("a.test"), "shoal.http.tls": name}), ANN)
    assert (await api("GET", "/secrets/shared", **ANN))[0] == 404


async def test_a_service_that_the_first_release_stored_without_a_host_stays_private(api: Api) -> None:
    await api.service()
    old = api.manager.store.view().by_name(Service, "web")
    await api.manager.store.update(lambda tx: tx.update(replace(old, spec=replace(old.spec, labels=PORT))))
    await api.ok("POST", UPDATE, SETTINGS)
    assert not await update(api, "web", ADMIN, new_image)
    assert await stored(api, "web") == (None, None, None)


@pytest.mark.parametrize(
    "text", ["https://a.org", "a_b.org", "192.0.2.1", "a..org", "ü.org", "*.", "a." * 95 + "a"]
)
async def test_what_is_no_domain_is_refused(api: Api, text: str) -> None:
    status, answer = await api("POST", UPDATE, {"Domain": text})
    assert status == 400
    assert "domain" in answer["message"]


@pytest.mark.parametrize(
    ("word", "host"), [("letsencrypt", "acme-v02"), ("LetsEncrypt-staging", "acme-staging-v02")]
)
async def test_one_word_names_lets_encrypt(api: Api, word: str, host: str) -> None:
    url = f"https://{host}.api.letsencrypt.org/directory"
    assert (await api.ok("POST", UPDATE, {"AcmeDirectory": word}))["AcmeDirectory"] == url
    assert acme_directory(word) == url
