"""The support tables agree with the API's description, the decoders and real clients, and are consulted."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import docker.types
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from msgspec import inspect

from cluster import spec
from cluster.api.fields import Fields
from cluster.api.operations import OPERATIONS
from cluster.api.support import HONOURED, Table, no_effect, refused, warned
from cluster.errors import InvalidArgument
from cluster.spec.base import UNKNOWN_FIELDS
from manager.api.storage.volumes import VolumeUpdate
from shoal.daemon.api.networks import ConnectRequest, DisconnectRequest
from shoal.daemon.api.support import HEADER, MAX_WARNINGS, add_warning_headers, supported_only
from shoal.daemon.swarm.requests import InitRequest, JoinRequest, UnlockRequest
from tests.compare.script import stories
from tests.compatibility.checklist import HERE, ROOT
from tests.compatibility.routes import node_app, routes_of
from worker.api.container.container_exec import StartRequest
from worker.api.http import add_route, answer, errors_middleware
from worker.api.image.auth import Login
from worker.containers.execs import ExecRequest
from worker.containers.request import CreateRequest, Settings, UpdateRequest

CREATE, SERVICE = "POST /containers/create", "POST /services/create"
DECODERS: dict[str, type] = {
    CREATE: CreateRequest,
    SERVICE: spec.ServiceSpec,
    "POST /containers/{}/update": UpdateRequest,
    "POST /containers/{}/exec": ExecRequest,
    "POST /exec/{}/start": StartRequest,
    "POST /commit": Settings,
    "POST /auth": Login,
    "POST /volumes/create": spec.VolumeSpec,
    "PUT /volumes/{}": VolumeUpdate,
    "POST /networks/create": spec.NetworkSpec,
    "POST /networks/{}/connect": ConnectRequest,
    "POST /networks/{}/disconnect": DisconnectRequest,
    "POST /swarm/init": InitRequest,
    "POST /swarm/join": JoinRequest,
    "POST /swarm/unlock": UnlockRequest,
    "POST /swarm/update": spec.ClusterSpec,
    "POST /nodes/{}/update": spec.NodeSpec,
    "POST /secrets/create": spec.SecretSpec,
    "POST /configs/create": spec.ConfigSpec,
}


def check(route: str, body: Any = None, query: str = "", version: tuple[int, int] = (1, 50)) -> list[str]:
    return OPERATIONS[route].check(dict(parse_qsl(query)), json.loads(json.dumps(body)), version)


def unlisted(described: dict[str, Any], fields: Fields | None, path: str) -> Iterator[str]:
    for given, inner in described.items():
        name = fields.name_of(given) if fields else ""
        if fields is None or not name:
            yield path + given
        elif fields.table.entries[name] is HONOURED:
            yield from unlisted(inner.get("*", inner), fields.inner.get(name), f"{path}{given}.")


def test_all_that_the_api_describes_is_in_a_table() -> None:
    missing = []
    for route, names in json.loads((HERE / "engine-api-requests.json").read_text())["operations"].items():
        if route in ("POST /session", "POST /build/cancel"):
            continue
        operation = OPERATIONS[route]
        missing += [route + n for n in names if n[0] == "?" and n[1:] not in operation.query.entries]
        missing += unlisted({n: v for n, v in names.items() if n[0] != "?"}, operation.body, f"{route} ")
    assert missing == []


def test_every_route_of_the_engine_api_has_a_table() -> None:
    others = ("/shoal", "/ui", "/plugins", "/build", "/session", "/grpc", "/moby")
    served = {route for route in routes_of(node_app()) if not route.split()[1].startswith(others)}
    assert {route.removesuffix("/") for route in served} == OPERATIONS.keys()


def struct_in(type_: inspect.Type) -> inspect.StructType | None:
    if isinstance(type_, inspect.StructType):
        return type_
    inner = [getattr(type_, name) for name in ("item_type", "value_type") if hasattr(type_, name)]
    return next(filter(None, map(struct_in, (*inner, *getattr(type_, "types", ())))), None)


def honoured_attributes(fields: Fields, type_: inspect.Type) -> Iterator[str]:
    struct = struct_in(type_)
    assert struct is not None, fields.table.what
    decoded = {each.encode_name: each for each in struct.fields if each.encode_name != UNKNOWN_FIELDS}
    assert decoded.keys() <= fields.table.entries.keys(), fields.table.what
    for name, support in fields.table.entries.items():
        if support is HONOURED:
            yield decoded[name].name
            if name in fields.inner:
                yield from honoured_attributes(fields.inner[name], decoded[name].type)
            else:
                assert struct_in(decoded[name].type) is None, name


def source(*folders: str) -> str:
    files = (file for folder in folders for file in Path(ROOT, folder).rglob("*.py"))
    return "".join(file.read_text() for file in files if file.name != "operations.py")


def test_what_is_honoured_is_decoded_and_some_code_names_it() -> None:
    text = source("cluster", "manager", "worker", "netplane", "shoal/daemon")
    read = set(re.findall(r"\.(\w+)", text)) | set(re.findall(r'"([\w-]+)"', text))
    read |= {f"blkio_device_{name}" for name in read}  # the rates are read in a loop
    names = {name for each in OPERATIONS.values() for name, s in each.query.entries.items() if s is HONOURED}
    for route, decoder in DECODERS.items():
        fields = OPERATIONS[route].body
        assert fields is not None
        names.update(honoured_attributes(fields, inspect.type_info(decoder)))
    assert names - read == set()


def test_a_table_judges_names_and_prefixes() -> None:
    entries = {"a.*": warned("why"), "a.b.*": HONOURED, "c": no_effect("why"), "d": refused("because")}
    table = Table("option", entries)
    assert table.check(["a.x", "a.b.x", "c"]) == ["option 'a.x' has no effect: why"]
    assert table.check(["e"]) == ["option 'e' has no effect: Shoal does not know it"]
    with pytest.raises(InvalidArgument, match="option 'd' is not supported: because"):
        table.check(["d"])


def task(**container: Any) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": container}}


@pytest.mark.parametrize(
    ("route", "body", "query", "named"),
    [
        (CREATE, {"HostConfig": {"Mounts": [{"bindoptions": {"IDMap": "x"}}]}}, "", "BindOptions.IDMap"),
        (CREATE, {"HostConfig": {"PortBindings": {"80/tcp": [{"IP": "::1"}]}}}, "", "PortBindings.IP"),
        (CREATE, {"HostConfig": {"Capabilities": ["CHOWN"]}}, "", "HostConfig.Capabilities"),
        (CREATE, {"ReadonlyRootfs": True}, "", "ReadonlyRootfs"),
        (SERVICE, task(Privileges={"AppArmor": {"Profile": "p"}}), "", "AppArmor.Profile"),
        (SERVICE, task(SecurityOpt=["no-new-privileges"]), "", "SecurityOpt"),
        ("POST /containers/{}/start", {"Binds": ["/a:/b"]}, "", "Binds"),
        ("POST /volumes/prune", None, "label=mine", "label"),
    ],
)
def test_what_would_weaken_protection_is_refused(route: str, body: Any, query: str, named: str) -> None:
    with pytest.raises(InvalidArgument, match=f"{named}' is not supported"):
        check(route, body, query)


def test_the_rest_gets_a_warning() -> None:
    (text,) = check(CREATE, {"hostconfig": {"cpurealtimeruntime": 5}})
    assert text == "field 'HostConfig.cpurealtimeruntime' has no effect: containers have no real-time limits"
    assert len(check("POST /containers/{}/update", {"Ulimits": [{"Name": "core"}], "New": 1}, "new=1")) == 3
    (text,) = check(SERVICE, task(CapabilityDrop=["ALL"]), version=(1, 40))
    assert "needs API version 1.41" in text


def test_zero_values_and_any_case_get_no_warning() -> None:
    mounts = [{"TYPE": "bind", "New": {"Deep": [0, "", None, False]}}]
    assert check(CREATE, {"image": "x", "Seccomp": "", "hostConfig": {"mounts": mounts}}, "new=0") == []


def test_what_clients_send_gets_no_warning() -> None:
    types = docker.types
    mounts = [types.Mount("/a", "v", no_copy=True, consistency="cached")]
    host = types.HostConfig("1.45", mounts=mounts, port_bindings={80: ("::1", 80)}, mem_limit="9m")
    assert check(CREATE, types.ContainerConfig("1.45", "x", "true", host_config=host), "name=a") == []
    container = types.ContainerSpec("x", mounts=mounts, secrets=[types.SecretReference("id", "name")])
    body = {"TaskTemplate": types.TaskTemplate(container), "Mode": types.ServiceMode("replicated", 2)}
    assert check(SERVICE, body) == []
    assert check("GET /containers/json", None, "limit=-1&all=1&size=0&trunc_cmd=1") == []
    assert check("POST /containers/{}/exec", {"Container": "a", "Cmd": ["true"], "detachKeys": "a"}) == []
    # dockerode:
    assert check(CREATE, {"name": "a", "Image": "x", "Tty": True}, "name=a&Image=x&Tty=true") == []
    assert check("POST /exec/{}/start", {"hijack": True, "stdin": True}) == []


def test_the_requests_that_dockerd_answered_get_no_warning() -> None:
    patterns = {
        route: re.compile(route.replace("{}", "[^ ]+")) for route in sorted(OPERATIONS, key=len)[::-1]
    }
    said = []
    for request in (request for story in stories() for request in story.requests):
        path, _, query = request.path.partition("?")
        route = next((r for r, each in patterns.items() if each.fullmatch(f"{request.method} {path}")), "")
        try:
            body = json.loads(re.sub(r"(?<=[ :])\$\w+", "1", request.body) or "null")
        except ValueError:
            continue
        try:
            said += [(str(request), text) for text in check(route, body, query)] if route else []
        except InvalidArgument as error:
            said.append((str(request), str(error)))
    assert said == []


async def test_warnings_are_in_the_answer_the_header_and_the_log(caplog: pytest.LogCaptureFixture) -> None:
    async def handler(_: web.Request) -> web.Response:
        return answer({"Warnings": ["own"], "Warning": "own"})

    assert supported_only in node_app().middlewares
    app = web.Application(middlewares=[errors_middleware, supported_only])
    app.on_response_prepare.append(add_warning_headers)
    for kind in ("containers", "networks", "volumes"):
        add_route(app, "POST", f"/{kind}/create", handler)
    text = "field 'Größe\\n' has no effect: Shoal does not know it"
    async with TestClient(TestServer(app)) as client:
        made = await client.post("/v1.50/containers/create", json={"Größe\n": 1})
        assert (await made.json())["Warnings"] == ["own", text]
        made = await client.post("/networks/create", json={"Größe\n": 1})
        assert (await made.json())["Warning"] == f"own; {text}"
        made = await client.post("/volumes/create", json={f"F{number}": 1 for number in range(99)})
        assert len(made.headers.getall(HEADER)) == MAX_WARNINGS + 1
        assert (await client.post("/volumes/create", json={"Encrypted": True})).status == 400
    assert text in [getattr(record, "reason", "") for record in caplog.records]
