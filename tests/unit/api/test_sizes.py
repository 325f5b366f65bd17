"""Specifications, labels and the history are bounded in bytes; what is stored above a bound keeps working."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import HOST, PATH, PORT, http_route
from cluster.objects import AuditRecord, Node, Service
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec
from cluster.spec.stored_form import with_defaults
from cluster.validation import size
from cluster.validation.combinations import check_extensions
from cluster.validation.size import MAX_LABEL, MAX_SPEC
from cluster.values.stack_label import STACK
from manager.audit import previous_specs
from manager.store import Transaction
from tests.unit.api.manager import Api, service_body

ROUTED = {HOST: "shop.test", PORT: "80"}
MANY = {f"label-{number}": "x" * 1000 for number in range(300)}


def container(**fields: Any) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "nginx", **fields}}}


async def change(api: Api, image: str = "", replicas: int = 0, **labels: str | None) -> tuple[int, Any]:
    """Update the service `web` as docker does; a label that is None goes."""
    found = await api.ok("GET", "/services/web?insertDefaults=true")
    spec = found["Spec"]
    spec["Labels"] = {key: value for key, value in (spec["Labels"] | labels).items() if value is not None}
    spec["TaskTemplate"]["ContainerSpec"] |= {"Image": image} if image else {}
    spec["Mode"]["Replicated"] |= {"Replicas": replicas} if replicas else {}
    return await api("POST", f"/services/web/update?version={found['Version']['Index']}", spec)


async def stored_earlier(api: Api, labels: dict[str, str]) -> None:
    """Store a service `web` as a release without these limits did."""
    await api.service("web")

    def write(tx: Transaction) -> None:
        old = tx.by_name(Service, "web")
        assert old is not None
        tx.update(replace(old, spec=replace(old.spec, labels=labels)))

    await api.manager.store.update(write)


@pytest.mark.parametrize(
    ("fields", "place", "limit"),
    [
        ({"Labels": {"big": "x" * 300_000}}, "in Labels", MAX_SPEC),
        ({"Labels": {"big": "é" * 150_000}}, "in Labels", MAX_SPEC),
        ({"Labels": {"k" * 300_000: ""}}, "in Labels", MAX_SPEC),
        ({"Labels": {STACK: "s" * 256}}, STACK, 255),
        ({"Labels": {**ROUTED, PATH: "/" + "p" * 1024}}, PATH, 1024),
        ({"Labels": {"shoal.depends-on": ",".join(f"s{n}" for n in range(8000))}}, "shoal.depends-on", 16384),
        ({"Labels": MANY}, "in Labels", MAX_SPEC),
        (container(Labels={"big": "x" * 300_000}), "ContainerSpec.Labels", MAX_SPEC),
        (container(Env=[f"A{n}=b" for n in range(40_000)]), "TaskTemplate.ContainerSpec.Env", MAX_SPEC),
    ],
)
async def test_a_refusal_names_place_and_limit(
    api: Api, fields: dict[str, Any], place: str, limit: int
) -> None:
    before = api.index
    status, answer = await api("POST", "/services/create", service_body(**fields))
    assert (status, api.index) == (400, before)
    assert place in answer["message"]
    assert f"the limit is {limit}" in answer["message"]
    assert len(answer["message"]) < 300


@pytest.mark.parametrize("kind", ["networks", "secrets", "configs"])
@pytest.mark.parametrize(("labels", "limit"), [({"big": "x" * 300_000}, MAX_LABEL), (MANY, MAX_SPEC)])
async def test_other_objects_are_bounded(api: Api, kind: str, labels: dict[str, str], limit: int) -> None:
    body = {"Name": "a", "Labels": labels} | ({} if kind == "networks" else {"Data": "YQ=="})
    status, answer = await api("POST", f"/{kind}/create", body)
    assert status == 400
    assert f"the limit is {limit}" in answer["message"]


@pytest.mark.parametrize("labels", [{"big": "x" * 200_000}, {"k" * 100_000: "v"}])
async def test_a_large_label_that_4b1d2732_took_is_taken(api: Api, labels: dict[str, str]) -> None:
    await api.service("web", Labels=labels)
    await api.service("inner", **container(Labels=labels))
    await api.ok("POST", "/configs/create", {"Name": "a", "Data": "YQ==", "Labels": labels})
    assert (await change(api, replicas=3))[0] == 200
    assert (await api.ok("GET", "/services/web"))["Spec"]["Labels"] == labels


async def test_the_data_of_a_config_does_not_count(api: Api) -> None:
    assert (await api("POST", "/configs/create", {"Name": "a", "Data": "YWFh" * 200_000}))[0] == 201


async def test_the_largest_service_can_be_scaled_and_updated(api: Api) -> None:
    _, refusal = await api("POST", "/services/create", service_body(**container(Args=["x" * MAX_SPEC])))
    surplus = int(refusal["message"].partition(" has ")[2].split()[0]) - MAX_SPEC
    await api.service("web", **container(Args=["x" * (MAX_SPEC - surplus)]))
    assert (await change(api, replicas=1000))[0] == 200
    assert (await change(api, image="registry.test/a/longer/name:2"))[0] == 200
    assert (await change(api, more="x" * 10_000))[0] == 400
    steps = [(await change(api, **{f"step{n}": "x" * 4000}))[0] for n in range(10)]  # type: ignore[arg-type]
    assert steps == [200] * 8 + [400] * 2
    assert (await change(api, replicas=100_000))[0] == 200


@pytest.mark.parametrize(
    "labels",
    [
        {"big": "x" * 600_000},
        {"k" * 2000: "v"},
        MANY,
        {**ROUTED, PATH: "/" + "p" * 20_000},
        {"shoal.depends-on": ",".join(f"s{n}" for n in range(8000))},
    ],
)
async def test_what_is_stored_above_a_limit_may_stay_but_not_grow(api: Api, labels: dict[str, str]) -> None:
    await stored_earlier(api, labels)
    assert (await change(api, replicas=10))[0] == 200
    assert (await change(api, image="registry.test/a/longer/name:2", team="a"))[0] == 200
    key = max(labels, key=lambda key: len(labels[key]))
    longer: dict[str, Any] = {key: labels[key] + "x" * (5000 if labels is MANY else MAX_LABEL)}
    assert (await change(api, **longer))[0] == 400


async def test_a_label_that_fills_a_write_can_be_removed(api: Api) -> None:
    await stored_earlier(api, {"big": "x" * 900_000})
    assert (await change(api, big=None))[0] == 200
    assert (await change(api, replicas=3))[0] == 200


async def test_a_node_with_a_large_label_can_be_drained(api: Api) -> None:
    def write(tx: Transaction) -> None:
        old = tx.get(Node, "founder")
        assert old is not None
        tx.update(replace(old, spec=replace(old.spec, labels={"big": "x" * 300_000})))

    await api.manager.store.update(write)
    found = await api.ok("GET", "/nodes/founder")
    path = f"/nodes/founder/update?version={found['Version']['Index']}"
    assert (await api("POST", path, found["Spec"] | {"Labels": {"big": "y" * 310_000}}))[0] == 400
    assert (await api("POST", path, found["Spec"] | {"Availability": "drain"}))[0] == 200


@pytest.mark.parametrize(("length", "routed"), [(2000, True), (15_000, True), (17_000, False)])
def test_a_stored_path_is_routed_if_a_request_can_have_it(length: int, routed: bool) -> None:
    spec = ServiceSpec(labels={**ROUTED, PATH: "/" + "p" * length})
    assert (http_route(spec) is not None) is routed


def test_a_name_is_found_twice_in_a_long_list() -> None:
    names = [f"s{number}" for number in range(100_000)]
    with pytest.raises(InvalidArgument, match="names s7 twice"):
        check_extensions(ServiceSpec(labels={"shoal.depends-on": ",".join([*names, "s7"])}))


async def test_large_specifications_go_and_their_records_stay(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(previous_specs, "LARGE_BYTES", 200_000)
    await api.service("web", Labels={"big": "x" * 60_000})
    versions = []
    for number in range(10):
        assert (await change(api, image=f"nginx:{number}"))[0] == 200
        versions.append(api.index)
    records = list(api.manager.store.view().all(AuditRecord))
    assert [bool(record.before) for record in records] == [False] * 8 + [True] * 3
    assert [each["Version"] for each in await api.ok("GET", "/shoal/history")][1:] == versions
    then = await api.ok("GET", f"/shoal/history/state?at={versions[-4]}&service=web")
    assert then["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx:6"
    status, answer = await api("GET", f"/shoal/history/state?at={versions[-5]}")
    assert status == 404
    assert "does not go back that far" in answer["message"]


def test_defaults_do_not_take_a_small_spec_beyond_the_limit() -> None:
    """A small spec is not measured with its defaults. Ports get the most of them."""
    spec = ServiceSpec(endpoint_spec=EndpointSpec(ports=[PortConfig()] * (size._SMALL // len("{},"))))
    assert size._SMALL < size._size(spec) < size._size(with_defaults(spec)) < MAX_SPEC
