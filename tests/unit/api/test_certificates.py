"""/shoal/certificates, the problems and metrics of certificates, and the settings for ACME."""

import base64
from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import AuditRecord, Node, Secret, Service
from cluster.objects.acme import AcmeState
from cluster.objects.node import NodeDescription, NodeStatus
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.spec import SecretSpec, ServiceSpec
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from manager.acme.errors import Refused
from manager.acme.records import failed
from manager.api.access import cluster_of
from manager.explain.certificates import certificate_next
from manager.metrics.cluster_state import certificate_metrics
from tests.support.certificates import certificate
from tests.unit.api.manager import Api

ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("blog",)).header()}


async def serve(api: Api, name: str, tls: str, days_old: int, made_for: str = "") -> None:
    host, now = f"{name}.example", api.manager.clock.now()
    pem = certificate(made_for or host, now - days_old * 86400 * SECOND, timedelta(days=90))
    secret = SecretSpec(
        name=f"acme.{host}" if tls == "acme" else tls, data=base64.b64encode(pem.encode()).decode()
    )
    labels = {"shoal.http.host": host, "shoal.http.port": "80", "shoal.http.tls": tls, STACK: name}
    await api.put(Secret(id=name, spec=secret), Service(id=name, spec=ServiceSpec(name=name, labels=labels)))


@pytest.fixture
async def site(api: Api) -> Api:
    await serve(api, "shop", "acme", 61)
    await serve(api, "blog", "acme", 1)
    await serve(api, "old", "bought", 75)
    state = failed(AcmeState(), "shop.example", Refused(), "port 80 is closed", api.manager.clock.now())
    await api.manager.store.update(lambda tx: tx.update(replace(cluster_of(tx), acme_state=state)))
    return api


async def test_a_failing_renewal_and_a_near_end_are_seen_everywhere(site: Api) -> None:
    found = await site.ok("GET", "/shoal/certificates")
    assert [(each["Name"], each["State"], each["Issuer"], each["LastFailure"]) for each in found] == [
        ("blog.example", "valid", "blog.example", ""),
        ("old.example", "expiring", "old.example", ""),
        ("shop.example", "failing", "shop.example", "port 80 is closed"),
    ]
    problems = str((await site.ok("GET", "/shoal/overview"))["Problems"])
    assert "for old.example in secret bought expires in 1" in problems
    for told in (problems, str(await site.ok("GET", "/shoal/services/shop/explain"))):
        assert "days and is not renewed: port 80 is closed" in told
    _, ends, failures = certificate_metrics(site.manager.store.view())
    assert len(ends.samples) == 3
    assert {each.labels["host"]: each.value for each in failures.samples} == {
        "blog.example": 0,
        "shop.example": 1,
    }


@pytest.mark.parametrize(("tls", "words"), [("acme", "no certificate for"), ("bought", "is not for")])
async def test_a_certificate_for_another_name_counts_as_missing(api: Api, tls: str, words: str) -> None:
    ready = NodeStatus(state=NodeState.READY)
    await api.put(Node(id="door", description=NodeDescription(https_port=443), status=ready))
    await serve(api, "shop", tls, 1, made_for="other.example")
    (found,) = await api.ok("GET", "/shoal/certificates")
    assert (found["State"], found["NotAfter"]) == ("missing", None)
    told = str(await api.ok("GET", "/shoal/services/shop/explain"))
    assert f"{words} shop.example" in told


async def test_explain_says_that_a_certificate_comes_next(site: Api) -> None:
    view, now = site.manager.store.view(), site.manager.clock.now()
    assert [each.id for each in view.all(Service) if certificate_next(view, each, now)] == ["shop"]


async def test_a_change_of_acme_settings_ends_the_back_off(site: Api) -> None:
    for wanted, waits in (({"TrustedProxies": ["10.0.0.1"]}, True), ({"AcmeProfile": "short"}, False)):
        await site.ok("POST", "/shoal/ingress/update", wanted)
        assert bool((await site.ok("GET", "/shoal/certificates"))[2]["NextAttempt"]) == waits


async def test_a_team_sees_and_retries_its_own_names_only(site: Api) -> None:
    assert [each["Name"] for each in await site.ok("GET", "/shoal/certificates", **ANN)] == ["blog.example"]
    assert (await site("POST", "/shoal/certificates/retry", {"Names": ["shop.example"]}, **ANN))[0] == 404
    assert await site.ok("POST", "/shoal/certificates/retry", {}, **ANN) == []
    assert (await site.ok("GET", "/shoal/certificates"))[2]["NextAttempt"]
    (retried,) = await site.ok("POST", "/shoal/certificates/retry", {"Names": ["SHOP.example."]})
    assert retried["NextAttempt"] is None
    assert (await site("POST", "/shoal/certificates/retry", {"Names": ["old.example"]}))[0] == 400


async def test_keys_are_stored_and_never_shown(api: Api) -> None:
    keys = {"AcmeEabId": "id", "AcmeEabKey": "c2VjcmV0\r\n", "AcmeDnsKey": "shoal:c2VjcmV0"}
    keys["AcmeDnsCommand"] = "TOKEN=c2VjcmV0 acme-dns"
    shown = [await api.ok("POST", "/shoal/ingress/update", keys), await api.ok("GET", "/swarm")]
    view = api.manager.store.view()
    assert cluster_of(view).ingress.acme_eab_key == "c2VjcmV0"
    assert "c2VjcmV0" not in str([shown, list(view.all(AuditRecord))])


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        ({"AcmeEabId": "id"}, "both its id and its key"),
        ({"AcmeDnsKey": "c2VjcmV0"}, "[ALGORITHM:]NAME:SECRET"),
        ({"AcmeDnsServer": "ns 1"}, "ns 1"),
        ({"AcmeDnsDomains": ["a..example"]}, "is no domain"),
        ({"AcmeDnsWait": "2h"}, "from 0s to 1h"),
        ({"AcmeCa": "text"}, "no certificate in PEM"),
        ({"AcmeDnsCommand": "é" * 2049}, "4096 bytes"),
        ({"AcmeDnsCommand": "true", "AcmeDnsServer": "ns"}, "not both"),
    ],
)
async def test_a_bad_setting_is_refused(api: Api, wanted: dict[str, Any], words: str) -> None:
    status, answer = await api("POST", "/shoal/ingress/update", wanted)
    assert status == 400, answer
    assert words in answer["message"], answer
