"""One rule says who may see a task's secrets, and a one-off's output and arguments."""

import re
from typing import Any, get_args

import pytest
from msgspec.structs import replace

from cluster.api.deployments import Progress
from cluster.errors import Forbidden
from cluster.extensions.backup import DUMP
from cluster.objects import AuditRecord, ContainerStatus, DeploymentStep, Secret, Service, Task, TaskStatus
from cluster.protocol.messages import LogChunk
from cluster.protocol.tunnels import Purpose, TunnelRequest
from cluster.rbac import CALLER, RIGHTS, Caller, UserRole
from cluster.spec import ConfigReference, ContainerSpec, SecretReference, TaskSpec
from cluster.states import TaskState
from manager.api.routes import ROUTES
from manager.deployments.context import Standing
from manager.deployments.writes import Fail
from manager.orchestrator.snapshot import TaskFactory
from manager.rbac.task_access import check_entry
from manager.rbac.task_secrets import WITHHELD, Way, obstacles
from tests.unit.api.manager import Api
from tests.unit.api.teams import ADMIN, ANN, DORA, create, payload, secret, service, two_teams, update

TEAM = Caller("ann", UserRole.DEPLOYER, ("a",), allow=RIGHTS)
MARK = "s3cr3t"
UNSEEN = "a secret that is neither its stack's nor shared"
UNAVAILABLE = {"/events", "/shoal/cluster/diagnosis"}
"""The first has no end, and the second needs a dispatcher. Neither tells of tasks."""


async def crashed(api: Api, kind: str = "secrets", owner: str = "") -> Task:
    """A task of the team's service with the secret or config of `owner`. It has printed that, and waits for
    its restart."""
    await two_teams(api)
    await api.put(AuditRecord(id="first"))
    await api.node("n1", "one")
    name = f"{owner}_key" if owner else "key"
    id = (await api.ok("POST", f"/{kind}/create", payload(name, owner)))["ID"]
    config = {"ConfigID": id, "ConfigName": name, "File": {"Name": "k"}}
    has: dict[str, Any] = {"Secrets": [secret(name)]} if kind == "secrets" else {"Configs": [config]}
    assert not await create(api, service("a_web", **has), ADMIN)
    web, factory = api.manager.store.view().by_name(Service, "a_web"), TaskFactory(api.manager.rng)
    assert web is not None
    ended = ContainerStatus(container_id="c", exit_code=1)
    status = TaskStatus(state=TaskState.FAILED, error="a hook failed", quote=MARK, container=ended)
    task = replace(
        factory.new_task(web, 1, slot=1, node_id="n1"), status=status, desired_state=TaskState.SHUTDOWN
    )
    following = factory.new_task(web, 2, slot=1, node_id="n1")
    await api.put(task)
    await api.put(
        replace(following, desired_state=TaskState.READY, restarts=replace(task.restarts, count=3, streak=3))
    )
    prints(api, task)
    return task


def prints(api: Api, task: Task) -> None:
    api.manager.chunks = [LogChunk(request=0, task_id=task.id, timestamp=1, stream=1, data=MARK.encode())]


async def telling(api: Api, task: Task, who: dict[str, str], text: str = MARK) -> set[str]:
    """Ask every route that reads, about the task and its service; return those whose answer has the text."""
    told = set()
    for route in ROUTES:
        if route.method != "GET" or route.path in UNAVAILABLE:
            continue
        for subject in (task.id, task.service_name):
            path = re.sub(r"\{.*?\}", subject, route.path.replace("{stack}", "a"))
            for query in ("", "?stdout=1", f"?service={task.service_name}"):
                answer = str((await api("GET", path + query, **who))[1])
                if text in answer or "czNjcjN0" in answer * (text == MARK):  # in base64
                    told.add(route.path)
    return told


@pytest.mark.parametrize("kind", ["secrets", "configs"])
async def test_no_route_tells_a_team_what_a_task_with_anothers_secret_printed(api: Api, kind: str) -> None:
    task = await crashed(api, kind)
    ways = await telling(api, task, DORA)
    assert ways >= {"/tasks", "/tasks/{id}/logs", "/shoal/logs", "/shoal/overview", "/shoal/problems"}
    assert not await telling(api, task, ANN)
    refusals = await telling(api, task, ANN, "may not read") | await telling(api, task, ANN, WITHHELD)
    assert refusals == ways, "a sentence stands wherever something is left out"


async def test_a_team_reads_the_tasks_with_its_own_secrets(api: Api) -> None:
    task = await crashed(api, owner="a")
    assert await telling(api, task, ANN) == await telling(api, task, DORA)
    assert not obstacles(api.manager.store.view(), TEAM, task, Way.ENTER)


async def test_a_follower_is_told_of_a_task_that_it_may_not_read(api: Api) -> None:
    await crashed(api)
    async with api.client.get("/services/a_web/logs?stdout=1&follow=1", headers=ANN) as response:
        assert UNSEEN.encode() in await response.content.readuntil(b"stacks\n")
    assert not api.manager.log_requests


async def test_no_route_tells_others_of_a_one_offs_arguments_or_output(api: Api) -> None:
    await crashed(api, owner="a")
    await api.manager.store.update(lambda tx: [tx.delete(Task, each.id) for each in tx.all(Task)])
    kim = {CALLER: replace(TEAM, name="kim").header()}
    asked = {"Command": [f"psql {MARK}", MARK], "Env": [f"KEY={MARK}"]}
    id = (await api.ok("POST", "/shoal/services/a_web/run", asked, **kim))["ID"]
    status = TaskStatus(state=TaskState.FAILED, error=f"psql {MARK}: not found")
    await api.manager.store.update(
        lambda tx: tx.update(replace(tx.get(Task, id), node_id="n1", status=status))
    )
    task = api.manager.store.view().get(Task, id)
    assert task is not None
    assert task.spec.log_driver.name == "none"
    prints(api, task)
    for who in (kim, ADMIN):
        assert await telling(api, task, who) >= {"/tasks", "/tasks/{id}"}
    for who in (ANN, DORA):
        assert not await telling(api, task, who)
    with pytest.raises(Forbidden, match="another user's one-off"):
        check_entry(api.manager.store.view(), TEAM, task, TunnelRequest("exec", id))


async def test_every_way_in_is_judged_by_the_tasks_own_secrets(api: Api) -> None:
    task = await crashed(api)
    status, answer = await api("POST", "/shoal/services/a_web/run", {}, **{CALLER: TEAM.header()})
    assert status == 403
    assert UNSEEN in answer["message"]

    def dump_for_secret(spec: dict[str, Any]) -> None:
        spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = []
        spec["Labels"][DUMP.label] = "cat /run/secrets/k"

    assert not await update(api, "a_web", ANN, dump_for_secret)
    view = api.manager.store.view()
    for purpose in {*get_args(Purpose)} - {"attach"}:  # that leads only to one's own one-off
        with pytest.raises(Forbidden, match=UNSEEN):
            check_entry(view, TEAM, task, TunnelRequest(purpose, task.id))
        check_entry(view, replace(TEAM, stacks=()), task, TunnelRequest(purpose, task.id))
    command = DUMP.get(view.by_name(Service, "a_web").spec.labels)
    with pytest.raises(Forbidden, match=f"still has {UNSEEN}"):
        check_entry(view, Caller(), task, TunnelRequest("exec", task.id, command=command, dump=True))


@pytest.mark.parametrize(("owner", "barred"), [("", True), ("a", False)])
async def test_a_secret_removed_without_a_record_is_judged_by_its_name(
    api: Api, owner: str, barred: bool
) -> None:
    task = await crashed(api, owner=owner)
    (old,) = api.manager.store.view().all(Secret)
    await api.manager.store.update(lambda tx: tx.delete(Secret, old.id))
    await api.put(Secret(id="new", spec=replace(old.spec, labels=payload("", "a")["Labels"])))
    assert bool(obstacles(api.manager.store.view(), TEAM, task, Way.READ)) is barred


@pytest.mark.parametrize("kind", ["secrets", "configs"])
@pytest.mark.parametrize(
    ("body", "barred"),
    [
        (payload("key", "a"), False),
        (payload("key", "", **{"shoal.shared": "true"}), False),
        (payload("key", ""), True),
        (payload("key", "b"), True),
        (payload("a_key", ""), True),
    ],
    ids=["own", "shared", "an admin's", "another team's", "an admin's with the prefix"],
)
async def test_a_removed_one_is_judged_by_what_it_was(api: Api, kind: str, body: Any, barred: bool) -> None:
    await two_teams(api)
    await api.put(AuditRecord(id="first"))
    id, name = (await api.ok("POST", f"/{kind}/create", body))["ID"], body["Name"]
    await api.ok("DELETE", f"/{kind}/{id}")
    namesake = (await api.ok("POST", f"/{kind}/create", payload(name, "a"), **ANN))["ID"]
    await api.ok("DELETE", f"/{kind}/{namesake}", **ANN)
    if kind == "secrets":
        has = ContainerSpec(secrets=[SecretReference(secret_id=id, secret_name=name)])
    else:
        has = ContainerSpec(configs=[ConfigReference(config_id=id, config_name=name)])
    task = Task(id="t", spec=TaskSpec(container_spec=has))
    assert bool(obstacles(api.manager.store.view(), TEAM, task, Way.READ)) is barred


async def test_a_search_judges_removed_tasks_whether_or_not_it_finds_the_text(api: Api) -> None:
    await two_teams(api)
    id = (await api.ok("POST", "/secrets/create", payload("key", "")))["ID"]
    line = LogChunk(request=0, task_id="t", timestamp=1, stream=1, data=MARK.encode(), task_name="a_web.1.t")

    async def search(secrets: list[SecretReference], *lines: LogChunk) -> bytes:
        first = replace(line, stream=0, data=b"", payloads=ContainerSpec(secrets=secrets))
        api.manager.chunks = [first, *lines]
        return await api.ok("GET", "/shoal/logs?service=a_web", **ANN)

    unseen = [SecretReference(secret_id=id, secret_name="key")]
    assert f'a task that has {UNSEEN}: such logs are left out","Withheld":true'.encode() in await search(
        unseen
    )
    assert await search(unseen, line) == await search(unseen)
    assert (await search([], line)).count(b"a_web.1.t") == 1
    assert api.manager.log_requests[-1].search.announce


async def test_a_teams_release_keeps_no_quote_that_the_team_may_not_read(api: Api) -> None:
    task = await crashed(api)
    await api.put(DeploymentStep(id="step"))
    step = api.manager.store.view().get(DeploymentStep, "step")
    await api.manager.store.update(Fail(step, Standing(Progress.FAILED, "it failed", task=task)).apply)
    assert api.manager.store.view().get(DeploymentStep, "step").task_error == f"a hook failed; {WITHHELD}"
