"""The API, plans and rollbacks admit a spec alike; controllers are not refused for what was stored."""

import asyncio
import re
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.autoscaling import MAX_REPLICAS, replicas, with_replicas
from cluster.objects import Service
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import stored_service
from manager.admission.services import Origin, admit
from manager.autoscaler.autoscaler import scale
from manager.autoscaler.decide import Decision
from tests.unit.api.manager import Api, service_body, start
from tests.unit.api.teams import ANN, route, service, two_teams, volume

Json = dict[str, Any]
Verdict = tuple[int, str] | list[str]
"""A verdict is the status and message of a refusal, or the warnings."""

MISPLACED = {"Image": "web:2", "Labels": {"shoal.priority": "5"}}
LABELS = (
    route("taken.test"),
    route("free.test"),
    route("free.test") | {"shoal.http.tls": "absent"},
    {"shoal.depends-on": "other"},
    {"shoal.allow": "80=other"},
    {"shoal.priority": "high"},
    {"shoal.priorty": "5"},
    {"shoal.min-running": "1"},
)
CONTAINERS = ({}, MISPLACED, {"Mounts": [volume("data", "shoal")]}, {"StopSignal": "SIGNOPE"})


@st.composite
def specs(draw: st.DrawFn) -> Json:
    """Draw a spec of the service `web`, with any number of faults."""
    labels = {
        key: value
        for each in draw(st.lists(st.sampled_from(LABELS), max_size=3))
        for key, value in each.items()
    }
    ports = [
        {"TargetPort": 80, "PublishedPort": each}
        for each in draw(st.sampled_from([[], [8081], [8080], [2377]]))
    ]
    container = {"Image": "web:2", **draw(st.sampled_from(CONTAINERS))}
    return service_body(
        Labels=labels, EndpointSpec={"Ports": ports}, TaskTemplate={"ContainerSpec": container}
    )


async def store(api: Api, body: Json) -> None:
    """Store the service `web` unchecked, as an earlier release may have."""
    await api.put(Service(id="web-id", spec=stored_service(msgspec.convert(body, ServiceSpec))))


def stored(api: Api) -> Service:
    found = api.manager.store.view().by_name(Service, "web")
    assert found is not None
    return found


async def verdict(api: Api, path: str, body: Json) -> Verdict:
    status, answer = await api("POST", path, body)
    if status >= 400:
        return status, re.sub(r"^rpc error: code = \w+ desc = ", "", answer["message"])
    return [each.removeprefix("service web: ") for each in answer["Warnings"] or ()]


async def update(api: Api, body: Json, query: str = "") -> Verdict:
    return await verdict(api, f"/services/web/update?version={stored(api).version}{query}", body)


async def verdicts(spec: Json, write: str) -> list[Verdict]:
    """Return what the dry runs and one kind of write answer to the spec, which the service had before."""
    api = await start()
    try:
        ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
        await api.service(
            "other", Labels=route("taken.test") | {"shoal.depends-on": "web"}, EndpointSpec=ports
        )
        await store(api, spec)
        back = {"To": str(api.index), "Service": "web"}
        assert await update(api, service_body()) == []
        if write == "create":
            await api.ok("DELETE", "/services/web")
        found = [
            await verdict(api, "/shoal/plan", {"Services": [spec]}),
            await verdict(api, "/shoal/rollback/plan", back),
        ]
        checked = await api.ok("POST", "/shoal/plan?check=true", {"Services": [spec]})
        refusal = [found[0][1]] if isinstance(found[0], tuple) else []
        assert [each["Message"] for each in checked["Refusals"]] == refusal
        if write in ("update", "previous"):
            return [*found, await update(api, spec, "&rollback=previous" * (write == "previous"))]
        path, body = ("/services/create", spec) if write == "create" else ("/shoal/rollback", back)
        return [*found, await verdict(api, path, body)]
    finally:
        await api.client.close()


@pytest.mark.parametrize("write", ["create", "update", "previous", "history"])
@settings(max_examples=25, deadline=None)
@given(spec=specs())
def test_every_way_to_a_spec_gets_the_same_answer(write: str, spec: Json) -> None:
    plan, dry_run, written = asyncio.run(verdicts(spec, write))
    assert plan == dry_run == written


async def test_a_label_without_effect_is_warned_of(api: Api) -> None:
    body = service_body(TaskTemplate={"ContainerSpec": MISPLACED})
    [warning] = await verdict(api, "/services/create", body)
    assert isinstance(warning, str)
    assert "shoal.priority" in warning
    back = {"To": str(api.index), "Service": "web"}
    assert await update(api, body) == [warning]
    assert stored(api).previous_spec is None, "the update changed nothing"
    planned = await api.ok("POST", "/shoal/plan", {"Services": [body]})
    assert await update(api, service_body()) == []
    for answer in (planned, await api.ok("POST", "/shoal/rollback/plan", back)):
        assert answer["Warnings"] == [f"service web: {warning}"]
        assert answer["Sentences"][-1].startswith(f"Warning: service web: {warning}")


async def test_a_team_s_plan_has_the_warnings(api: Api) -> None:
    await two_teams(api)
    planned = await api.ok("POST", "/shoal/plan", {"Services": [service("a_web", **MISPLACED)]}, **ANN)
    (misplaced,) = planned["Warnings"]
    assert misplaced.startswith("service a_web: ")


async def with_secret(api: Api, **container: Any) -> Json:
    made = await api.ok("POST", "/secrets/create", {"Name": "pw", "Data": "eA=="})
    reference = {"SecretID": made["ID"], "SecretName": "pw", "File": {"Name": "pw", "Mode": 292}}
    return service_body(
        TaskTemplate={"ContainerSpec": {"Image": "web:1", "Secrets": [reference], **container}}
    )


async def test_a_rollback_needs_the_secrets_of_the_previous_spec(api: Api) -> None:
    await api.ok("POST", "/services/create", await with_secret(api))
    assert await update(api, service_body()) == []
    await api.ok("DELETE", "/secrets/pw")
    assert await update(api, service_body(), "&rollback=previous") == (400, "secret not found: pw")


async def test_controllers_are_not_refused_for_a_stored_fault(api: Api) -> None:
    body = await with_secret(api, StopSignal="SIGNOPE") | {"Labels": {"shoal.depends-on": "web"}}
    await store(api, body)
    assert isinstance(await update(api, body), tuple)
    rotated = await api.ok("POST", "/shoal/secrets/pw/versions", {"Data": "eQ=="})
    assert rotated["Services"] == ["web"]
    before = stored(api)
    await api.manager.store.update(lambda tx: scale(tx, before, Decision(3, "its load", ())))
    assert (replicas(stored(api).spec), stored(api).previous_spec) == (3, before.previous_spec)


async def test_a_controller_adds_no_fault_and_goes_on(api: Api, caplog: pytest.LogCaptureFixture) -> None:
    await api.service()
    before, too_many = stored(api), MAX_REPLICAS + 1
    spec = with_replicas(before.spec, too_many)
    with pytest.raises(InvalidArgument, match="replicas must be at most"):
        await api.manager.store.update(lambda tx: admit(tx, spec, before, 0, origin=Origin.AUTOSCALER))
    await api.manager.store.update(lambda tx: scale(tx, before, Decision(too_many, "its load", ())))
    assert stored(api) == before
    assert "can't be scaled" in caplog.text


async def test_consent_to_empty_volumes_ends_with_a_user_s_next_write(api: Api) -> None:
    await api.service()
    back = {"To": str(api.index), "Service": "web"}
    await update(api, service_body(Labels={"a": "b"}))
    await api.manager.store.update(lambda tx: tx.update(replace(stored(api), allows_empty_volumes=True)))
    await api.ok("POST", "/shoal/rollback", back)
    assert not stored(api).allows_empty_volumes


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        ("networks", {"Name": "second", "Ingress": True}),
        ("networks", {"Name": "secure", "Options": {"encrypted": ""}}),
        ("networks", {"Name": "a b"}),
        ("secrets", {"Name": "empty"}),
        ("configs", {"Name": "a b", "Data": "eA=="}),
    ],
)
async def test_a_plan_refuses_what_the_api_refuses(api: Api, kind: str, spec: Json) -> None:
    await api("POST", "/networks/create", {"Name": "ingress", "Ingress": True})
    refusal = await verdict(api, f"/{kind}/create", spec)
    assert isinstance(refusal, tuple)
    assert await verdict(api, "/shoal/plan", {kind.capitalize(): [spec]}) == refusal


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/shoal/quotas/a", {"Bound": {"tasks": 1}}),
        ("/shoal/quotas/a", {"DefaultLimits": {"Memory": 1 << 30}}),
        ("/shoal/volumes/data/failover", {"Nodes": "host2"}),
    ],
)
async def test_a_mistyped_field_of_shoal_s_own_request_is_refused(api: Api, path: str, body: Json) -> None:
    status, answer = await api("POST", path, body)
    assert status == 400
    assert "unknown field" in answer["message"]


async def test_a_rollback_names_the_host_name_that_it_takes_away(api: Api) -> None:
    await api.ok("POST", "/services/create", service_body())
    assert await update(api, service_body(Labels=route("web.test"))) == []
    assert await update(api, service_body(), "&rollback=previous") == [
        "service web no longer receives requests for web.test/, because the previous spec lacks "
        "that host name or port"
    ]


async def test_a_rollback_takes_the_labels_that_were_accepted_before(api: Api) -> None:
    label, ports = {"shoal.publish.7080": "lo"}, {"Ports": [{"TargetPort": 80, "PublishedPort": 7080}]}
    await api.ok("POST", "/services/create", service_body(Labels=label, EndpointSpec=ports))
    [warning] = await update(api, service_body(Labels=label))
    assert await update(api, service_body()) == []
    assert await update(api, service_body(), "&rollback=previous") == [warning]
