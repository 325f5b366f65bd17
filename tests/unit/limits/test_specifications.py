"""Specifications are taken at their limits. Beyond, each route refuses them and names the limit."""

import base64
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.extensions.http import HOST, PATH, PORT, http_route
from cluster.objects import Service
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.values.htpasswd import users_of
from cluster.values.stack_label import STACK
from manager.acme.decide import Candidate, chosen
from manager.api import caller
from manager.store import Transaction
from shoal.compose.project import tree
from shoal.compose.project.variables import substitute
from tests.fakes.clock import ManualClock
from tests.unit.api.manager import Api, service_body
from tests.unit.stack.project_folder import Folder
from worker.logs.archive import KeptLog, LogArchive, surplus

ROUTED = {HOST: "shop.test", PORT: "80"}
KIB = 1 << 10
DEPLOY = "/shoal/stacks/shop/deployments"


def listed(pattern: str, count: int) -> list[str]:
    return [pattern.format(number % 250, number // 250) for number in range(count)]


def routes(count: int) -> dict[str, str]:
    return ROUTED | {f"shoal.http.r{number}.path": f"/{number}" for number in range(count - 1)}


def dependencies(size: int) -> str:
    return ",".join(f"s{number:014}" for number in range(size // 16)).ljust(size, "x")


LABELS: dict[str, tuple[int, Callable[[int], dict[str, str]]]] = {
    "path": (KIB, lambda size: ROUTED | {PATH: "/".ljust(size, "p")}),
    "named path": (KIB, lambda size: ROUTED | {"shoal.http.a.path": "/".ljust(size, "p")}),
    "redirect": (KIB, lambda size: ROUTED | {"shoal.http.redirect": "a.test/".ljust(size, "p")}),
    "named redirect": (KIB, lambda size: routes(2) | {"shoal.http.r0.redirect": "/".ljust(size, "p")}),
    "routes": (20, routes),
    "hosts": (100, lambda count: ROUTED | {HOST: ",".join(listed("h{}-{}.test", count))}),
    "allow": (200, lambda count: ROUTED | {"shoal.http.allow": ",".join(listed("10.0.{}.{}", count))}),
    "rate": (1_000_000, lambda count: ROUTED | {"shoal.http.rate": f"{count}/s"}),
    "depends-on": (16 * KIB, lambda size: {"shoal.depends-on": dependencies(size)}),
    "stack": (255, lambda size: {STACK: "s" * size}),
}


async def refusals(api: Api, spec: dict[str, Any]) -> list[str]:
    """Return what each route that takes a service says of it. The service `web` exists."""
    version = (await api.ok("GET", "/services/web"))["Version"]["Index"]
    other, before = spec | {"Name": "other"}, api.index
    answers = [
        await api("POST", "/services/create", other),
        await api("POST", f"/services/web/update?version={version}", spec),
        await api("POST", "/shoal/plan", {"Services": [other]}),
    ]
    if STACK not in spec["Labels"]:
        answers.append(await api("POST", DEPLOY, {"Services": [{"Spec": spec | {"Name": "shop_web"}}]}))
    (outcome,) = await api.ok("POST", "/shoal/services/batch", {"Writes": [{"Spec": other}]})
    assert ({status for status, _ in answers}, outcome["Status"], api.index) == ({400}, 400, before), answers
    return [outcome["Message"], *(answer["message"] for _, answer in answers)]


@pytest.mark.parametrize("name", LABELS)
async def test_labels_of_a_service(api: Api, name: str) -> None:
    limit, labels = LABELS[name]
    await api.service(Labels=labels(limit))
    for amount in (limit + 1, 20 * limit if limit == KIB else 2 * limit):
        for message in await refusals(api, service_body(Labels=labels(amount))):
            assert f" {limit}" in message


async def test_the_name_of_a_deployed_stack(api: Api) -> None:
    wanted = {"Services": [{"Spec": service_body()}]}
    await api.ok("POST", DEPLOY.replace("shop", "s" * 64), wanted)
    status, answer = await api("POST", DEPLOY.replace("shop", "s" * 65), wanted)
    assert (status, answer["message"]) == (400, "a stack's name has 64 characters at most")


@pytest.mark.parametrize(
    ("size", "status", "history"), [(450, 200, True), (550, 200, False), (800, 400, True)]
)
async def test_a_change_of_a_large_stored_service(api: Api, size: int, status: int, history: bool) -> None:
    def enlarge(tx: Transaction) -> None:
        (old,) = tx.all(Service)
        tx.update(replace(old, spec=replace(old.spec, labels=labels)))

    async def update(**labels: str) -> int:
        version = (await api.ok("GET", "/services/web"))["Version"]["Index"]
        return (await api("POST", f"/services/web/update?version={version}", service_body(Labels=labels)))[0]

    labels = {"big": "x" * size * KIB}
    await api.service()
    await api.manager.store.update(enlarge)
    before = api.index
    assert await update(**labels, team="a") == status
    assert ((await api("GET", f"/shoal/history/state?at={before}"))[0] == 200) is history
    assert await update() == 200


@pytest.mark.parametrize("kind", ["networks", "secrets", "configs"])
async def test_the_name_of_a_stack_on_other_objects(api: Api, kind: str) -> None:
    body = {"Name": "a"} | ({} if kind == "networks" else {"Data": "YQ=="})
    status, answer = await api("POST", f"/{kind}/create", body | {"Labels": {STACK: "s" * 256}})
    assert status == 400
    assert "the limit is 255" in answer["message"]
    await api.ok("POST", f"/{kind}/create", body | {"Labels": {STACK: "s" * 255}})


async def test_the_size_of_a_service(api: Api) -> None:
    await api.service()
    for message in await refusals(api, service_body(Labels={"big": "x" * 256 * KIB})):
        assert "the limit is 262144" in message


@pytest.mark.parametrize(("size", "routed"), [(15 * KIB - 1, True), (15 * KIB + 1, False)])
def test_a_stored_path(size: int, routed: bool) -> None:
    assert (http_route(ServiceSpec(labels=ROUTED | {PATH: "/".ljust(size, "p")})) is not None) is routed


@pytest.mark.filterwarnings("ignore:Sending a large body")
@pytest.mark.parametrize(("kind", "limit"), [("secrets", 500 * KIB), ("configs", 1000 * KIB)])
async def test_the_data_of_secrets_and_configs(api: Api, kind: str, limit: int) -> None:
    def body(size: int) -> dict[str, str]:
        return {"Name": "a", "Data": base64.b64encode(b"x" * size).decode()}

    status, answer = await api("POST", f"/{kind}/create", body(limit))
    assert status == 400
    assert f"less than {limit} bytes" in answer["message"]
    await api.ok("POST", f"/{kind}/create", body(limit - 1))
    for path in ("/shoal/versions", DEPLOY):
        status, answer = await api("POST", path, {kind.capitalize(): [body(limit)]})
        assert status == 400
        assert f"less than {limit} bytes" in answer["message"]


SETTINGS: dict[str, tuple[int, Callable[[int], object]]] = {
    "Constraints": (32, lambda count: listed("node.labels.a{}!={}", count)),
    "TrustedProxies": (256, lambda count: listed("10.0.{}.{}", count)),
    "AcmeDnsDomains": (100, lambda count: listed("d{}-{}.test", count)),
    "AcmeDnsCommand": (4096, lambda size: "é" * (size // 2) + "x" * (size % 2)),
}


@pytest.mark.parametrize("name", SETTINGS)
async def test_settings_of_the_ingress(api: Api, name: str) -> None:
    limit, value = SETTINGS[name]
    await api.ok("POST", "/shoal/ingress/update", {name: value(limit)})
    status, answer = await api("POST", "/shoal/ingress/update", {name: value(limit + 1)})
    assert status == 400
    assert f" {limit} " in answer["message"]


def test_attempts_at_certificates() -> None:
    due = [Candidate(0, 0, f"h{number}") for number in range(40)]
    running: list[Candidate] = []
    for _ in range(10):
        running += chosen(set(due) - set(running), running, 100)
    assert len(running) == 16


async def test_the_requests_that_ingress_logs_shows(api: Api) -> None:
    await api.ok("GET", "/shoal/ingress/logs?tail=1000")
    status, answer = await api("GET", "/shoal/ingress/logs?tail=1001")
    assert status == 400
    assert "1 to 1000" in answer["message"]


async def test_floating_addresses(api: Api) -> None:
    async def add(number: int, **fields: object) -> str:
        status, answer = await api(
            "POST", "/shoal/ingress/addresses", {"Address": f"192.0.2.{number}", **fields}
        )
        assert status in (200, 400)
        return str(answer.get("message", ""))

    constraints, minutes = listed("node.labels.a{}!={}", 17), 120 * SECOND
    assert not await add(1, Command="x" * 4096, Constraints=constraints[:16], Timeout=minutes)
    assert "at most 4096 characters" in await add(1, Command="x" * 4097)
    assert "at most 16 constraints" in await add(1, Constraints=constraints)
    assert "and 2m" in await add(1, Timeout=minutes + 1)
    assert not any([await add(number) for number in range(1, 17)])
    assert "16 floating addresses at most" in await add(17)


async def test_a_batch(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caller, "_FILLING", 60 * SECOND)
    removals = [{"ID": f"s{number}", "Remove": True} for number in range(1001)]
    assert len(await api.ok("POST", "/shoal/services/batch", {"Writes": removals[:1000]})) == 1000
    status, answer = await api("POST", "/shoal/services/batch", {"Writes": removals})
    assert status == 400
    assert "1000 writes at most" in answer["message"]
    creations = [{"Spec": service_body(f"s{number}")} for number in range(65)]
    await api.ok("POST", "/shoal/services/batch", {"Writes": creations})
    versions = Counter(each["Version"] for each in await api.ok("GET", "/shoal/history"))
    assert sorted(versions.values()) == [1, 64]


def bcrypt(cost: int) -> str:
    return f"$2y${cost:02}${'a' * 53}"


def sha(rounds: int = 0) -> str:
    return f"$5${f'rounds={rounds}$' if rounds else ''}salt${'a' * 43}"


def users(hashed: str, count: int = 1) -> int:
    return len(users_of("".join(f"u{number}:{hashed}\n" for number in range(count)).encode()))


@pytest.mark.parametrize(("hashed", "count"), [(bcrypt(5), 512), (bcrypt(10), 16), (sha(), 327)])
def test_the_users_of_a_password(hashed: str, count: int) -> None:
    assert users(hashed, count) == count
    with pytest.raises(InvalidArgument, match=f"too slow together: there may be .*{count} with"):
        users(hashed, count + 1)


@pytest.mark.parametrize(
    ("taken", "refused", "limit"),
    [
        (bcrypt(4), bcrypt(3), "4 to 10"),
        (bcrypt(10), bcrypt(11), "4 to 10"),
        (sha(100_000), sha(100_001), "100000"),
    ],
)
def test_the_cost_of_a_password(taken: str, refused: str, limit: str) -> None:
    assert users(taken) == 1
    with pytest.raises(InvalidArgument, match=limit):
        users(refused)


def test_the_number_of_kept_logs() -> None:
    logs = [KeptLog(f"t{number}", "", "web", "", number, False) for number in range(2001)]
    assert [list(surplus(logs[:count], 1, 0)) for count in (2000, 2001)] == [[], logs[:1]]


@pytest.mark.parametrize(("disk", "room"), [(2000, 100), (1 << 40, 1 << 30)])
@pytest.mark.parametrize("beyond", [0, 1])
def test_the_size_of_kept_logs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk: int, room: int, beyond: int
) -> None:
    clock = ManualClock()
    monkeypatch.setattr("shutil.disk_usage", lambda _: Mock(total=disk))
    archive = LogArchive(tmp_path, clock)
    sizes = {"old": beyond, "new": room}
    archive._logs = {id: KeptLog(id, "", "web", "", clock.now(), False, size=sizes[id]) for id in sizes}
    archive.trim()
    assert [each.task_id for each in archive.logs()] == ["old", "new"][beyond:]


@pytest.mark.parametrize(("count", "size"), [(100, 1), (8, 512 * KIB)])
def test_a_bound_folder(tmp_path: Path, count: int, size: int) -> None:
    folder = Folder(tmp_path)
    (tmp_path / "many").mkdir()
    for number in range(count):
        (tmp_path / f"many/{number}").write_bytes(b"x" * size)
    assert len(folder.task("volumes: ['./many:/a:ro']")["ContainerSpec"]["Configs"]) == count
    (tmp_path / "many/more").write_bytes(b"x")
    assert "more than 100 files or 4 MiB" in folder.refusal("volumes: ['./many:/a:ro']")


def test_the_files_of_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree, "MAX_FILES", 4)
    for number in range(4):
        (tmp_path / f"{number}.yml").write_text(f"services: {{s{number}: {{image: a}}}}")
    Folder(tmp_path).load("", "include: [0.yml, 1.yml, 2.yml]\n")
    assert "at most 4 Compose files" in Folder(tmp_path).refusal(
        "", "include: [0.yml, 1.yml, 2.yml, 3.yml]\n"
    )


def test_the_nesting_of_include(tmp_path: Path) -> None:
    for number in range(1, 31):
        (tmp_path / f"{number + 1}.yml").write_text(f"include: [{number}.yml]")
    (tmp_path / "1.yml").write_text("services: {a: {image: a}}")
    Folder(tmp_path).load("", "include: [30.yml]\n")
    assert "more than 30 deep" in Folder(tmp_path).refusal("", "include: [31.yml]\n")


def test_the_nesting_of_extends(tmp_path: Path) -> None:
    chain = "".join(f"  s{number + 1}: {{extends: s{number}}}\n" for number in range(1, 31))
    (tmp_path / "base.yml").write_text("services:\n  s1: {image: a}\n" + chain)
    Folder(tmp_path).load("extends: {file: base.yml, service: s30}")
    assert "more than 30 deep" in Folder(tmp_path).refusal("extends: {file: base.yml, service: s31}")


def test_the_nesting_of_variables() -> None:
    assert substitute("${A:-" * 20 + "a" + "}" * 20, {}, print) == "a"
    with pytest.raises(InvalidArgument, match="more than 20 deep"):
        substitute("${A:-" * 21 + "a" + "}" * 21, {}, print)
