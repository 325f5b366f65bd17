"""One team sends random requests to two clusters that differ only in whether another team has deployed.

Nothing of that team changes, nothing of it is used, and the answers differ only where a name is taken.
"""

import json
import re
from random import Random

import pytest

from cluster.objects import Config, Network, Secret, Service, Task
from cluster.rbac import UserRole
from cluster.values.stack_label import STACK
from manager.rbac.owners import routes_of
from manager.rbac.visible import may_see, uses
from manager.rbac.volume_names import mounts_of
from manager.store.tables import stack_of
from tests.compatibility.routes import node_app
from tests.unit.api.manager import Api, start
from tests.unit.api.teams import ANN, BOB, create, payload, route, secret, service, two_teams, volume
from worker.api.http import RULES

REQUESTS = 250
NAMES = (
    "a_web",
    "a_db",
    "a_pw",
    "a_net",
    "b_web",
    "B_web",
    "b_pw",
    "b_net",
    "b_new",
    "proxy",
    "token",
    "token.1",
)
HOSTS = ("a.test", "x.a.test", "shop.b.test", "x.shop.b.test", "*.b.test", "pay.apps.b.test", "b.test")
ELSEWHERE = {
    "GET /events",
    "GET /shoal/cluster/health",
    "GET /services/{}/logs",
    "GET /tasks/{}/logs",
    "GET /shoal/logs",
    "GET /shoal/terminal",
}
"""Streams, and what needs Raft: their own tests hold them against users of stacks."""
ROUTES = sorted(
    each
    for each, rule in node_app()[RULES].items()
    if UserRole.NONE < rule.role <= UserRole.DEPLOYER and not rule.everywhere and each not in ELSEWHERE
)
TAKEN = re.compile(r"is taken|already exists")
_TIME = r"\d{4}-\d\d-\d\d[T ][\d:.]+Z?|[\d.]+ ?m?s\b|(?<=\")(Time|Start|Since)\": \d{10,19}\b"
_VERSION = r'(?<=")(Index|Version|Undo|From|To)": \d+|(version|--to) \d+'
_VARYING = re.compile(rf'"TLSInfo": [^}}]*|{_TIME}|{_VERSION}')


async def deploy_b(api: Api) -> list[str]:
    """Return the ids of all that it has."""
    await create(
        api, payload("b_net", "b") | {"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}, BOB, "networks"
    )
    for kind in ("secrets", "configs"):
        for name in ("b_pw", "token"):
            await create(api, payload(name, "b"), BOB, kind)
    ports = [
        {"TargetPort": 80, "PublishedPort": 8070, "PublishMode": "host"},
        {"TargetPort": 1, "PublishedPort": 8080},
    ]
    networks = {"Networks": [{"Target": "proxy"}, {"Target": "b_net"}]}
    web = service("b_web", route("shop.b.test,*.apps.b.test"), networks, ports, Secrets=[secret("b_pw")])
    assert await create(api, web, BOB) == ""
    made = api.manager.store.view().by_name(Service, "b_web")
    task = Task(id="btask", service_id=made.id, service_name="b_web", service_labels={STACK: "b"}, slot=1)
    await api.put(task)
    return [each.id for each in of_b(api)]


def of_b(api: Api) -> list:
    view = api.manager.store.view()
    everything = (each for kind in (Service, Task, Network, Secret, Config) for each in view.all(kind))
    return [each for each in everything if stack_of(each) == "b"]


class Sender:
    """Makes requests up. Most parts of each are in order, so that many are carried out."""

    def __init__(self, seed: int, ids: list[str]) -> None:
        self.rng, self.ids = Random(seed), ids

    def name(self, *own: str) -> str:
        if own and self.rng.random() < 0.8:
            return self.rng.choice(own)
        return self.rng.choice([*NAMES, *NAMES, *self.ids, *(id[:6] for id in self.ids)])

    def maybe(self, value, chance: float = 0.2):
        return value if self.rng.random() < chance else type(value)()

    def stack(self) -> str:
        return self.rng.choice("aaaaaaaaab")

    def service(self, name: str = "") -> dict:
        choose = self.rng.choice
        labels = {
            **self.maybe(route(choose(HOSTS), choose(("/", "/api"))), 0.4),
            **self.maybe({"shoal.depends-on": self.name("db")}, 0.1),
            **self.maybe({"shoal.http.tls": self.name()}, 0.05),
        }
        attached = [{"Target": self.name("proxy", "a_net"), "Aliases": self.maybe([self.name()])}]
        port = {
            "TargetPort": 80,
            "PublishedPort": choose((8070, 8080, 8090)),
            "PublishMode": choose(("host", "ingress")),
        }
        by_id = {**secret(""), "SecretID": self.name()}
        config = {"ConfigName": self.name("a_pw"), "ConfigID": "", "File": {"Name": "c", "Mode": 292}}
        return service(
            name or self.name("a_web", "a_db", "a_job"),
            labels,
            {"Networks": self.maybe(attached, 0.4)},
            self.maybe([port], 0.3),
            self.stack(),
            Image=choose(("web:1", "web:2")),
            Mounts=self.maybe(
                [volume(self.name("a_data") + self.maybe("-{{.Task.Slot}}"), self.maybe("shoal"))]
            ),
            Secrets=self.maybe([choose((secret(self.name("a_pw")), by_id))]),
            Configs=self.maybe([config], 0.1),
        )

    def object(self, name: str = "") -> dict:
        subnet = {"IPAM": {"Config": [{"Subnet": self.rng.choice(("10.9.0.0/24", "10.8.0.0/24"))}]}}
        data = self.rng.choice(("eA==", "eQ=="))
        return payload(name or self.name("a_pw", "a_net"), self.stack(), data) | self.maybe(subnet)

    def request(self) -> tuple[str, str, object]:
        writes = [each for each in ROUTES if each.startswith("POST")]
        method, path = self.rng.choice([*ROUTES, *writes, *["POST /services/create"] * len(writes)]).split()
        name, body = self.name(*self.maybe(("a_web", "a_db", "a_pw"), 0.6)), None
        if path == "/shoal/plan":
            parts = {key: self.maybe([self.object()], 0.3) for key in ("Networks", "Secrets", "Configs")}
            body = {**parts, "Services": [self.service()], "Remove": self.maybe([name])}
            path += self.maybe("?check=true", 0.5)
        elif path.startswith("/shoal/rollback"):
            body = {"To": "BEGIN", **self.rng.choice(({"All": True}, {"Stack": "b"}, {"Service": name}))}
        elif path == "/shoal/services/batch":
            body = {"Writes": [{"Spec": self.service()}, *self.maybe([{"ID": name, "Remove": True}], 0.5)]}
        elif method == "POST":
            given = name if "{}" in path else ""
            body = self.service(given) if "services" in path else self.object(given)
            path += "?version=NOW" if path.endswith("/update") else ""
        elif method == "GET":
            path += f"?verbose=true&at=BEGIN&from=BEGIN{self.maybe(f'&service={name}')}"
        return method, path.replace("{}", name), body


async def send(api: Api, begin: int, number: int, method: str, path: str, body: object) -> str:
    if "NOW" in path:
        status, found = await api("GET", path.partition("/update")[0])
        path = path.replace("NOW", str(found["Version"]["Index"] if status == 200 else 1))
    api.manager.rng.seed(number)
    body = json.loads(json.dumps(body).replace("BEGIN", str(begin)))
    status, said = await api(method, path.replace("BEGIN", str(begin)), body, **ANN)
    assert status < 500 or status == 501, (method, path, body, said)
    return _VARYING.sub("", f"{status} {said if isinstance(said, bytes) else json.dumps(said)}")


def check_nothing_of_b_is_used(api: Api) -> None:
    view = api.manager.store.view()
    for each in (each for each in view.all(Service) if stack_of(each) != "b"):
        assert (stack_of(each), each.spec.name[:2]) == ("a", "a_")
        objects = (obj for kind in (Network, Secret, Config) for obj in view.all(kind))
        assert all(may_see(obj, ("a",)) for obj in objects if uses(each.spec, obj))
        assert all(mount.source.startswith("a_") for mount in mounts_of(each.spec))
        assert all(held.host.endswith("a.test") for held in routes_of(each.spec))
        assert {port.published_port for port in each.spec.endpoint_spec.ports or ()} <= {8090}
        shared = [
            n for n in each.spec.task_template.networks or () if n.target == view.by_name(Network, "proxy").id
        ]
        assert not any(alias.lower().startswith("b_") for n in shared for alias in n.aliases or ())


@pytest.mark.parametrize("seed", range(6))
async def test_one_team_s_requests_neither_touch_nor_show_another(api: Api, seed: int) -> None:
    alone = await start()
    try:
        for each in (api, alone):
            await two_teams(each)
        sender = Sender(seed, await deploy_b(api))
        theirs, begins, written = of_b(api), (api.index, alone.index), 0
        for number in range(2 * REQUESTS):  # each new route changes what a seed draws
            if number >= REQUESTS and written > REQUESTS // 25:
                break
            request, before = sender.request(), api.index
            said = await send(api, begins[0], 1000 + number, *request)
            written += api.index != before
            assert of_b(api) == theirs, request
            check_nothing_of_b_is_used(api)
            if TAKEN.search(said) and api.index == before:
                assert all(name in str(request) for name in ("b_web", "b_net") if name in said), said
            else:
                assert said == await send(alone, begins[1], 1000 + number, *request), request
        assert written > REQUESTS // 25
    finally:
        await alone.client.close()
