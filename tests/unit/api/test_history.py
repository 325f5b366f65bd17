"""/shoal/history and /shoal/rollback: the state at earlier versions, and the way back."""

import time
from base64 import b64encode
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.extensions.autoscaling import replicas, with_replicas
from cluster.objects import AuditRecord, Config, JobProblem, Node, Service, Task, UpdateStatus
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState, UpdateState
from cluster.values.stack_label import STACK
from cluster.values.timestamps import rfc3339
from manager.audit import previous_specs, records
from manager.history.past import past
from manager.orchestrator.plan import SetUpdateStatus
from manager.orchestrator.snapshot import iteration
from manager.store import Store, Transaction
from tests.fakes.proposer import LocalProposer
from tests.support.certificates import certificate
from tests.unit.api.manager import Api


@pytest.fixture
async def history(api: Api) -> Api:
    """An API whose managers all know records."""
    return api


def as_(role: UserRole, *stacks: str) -> dict[str, str]:
    return {CALLER: Caller("ann", role, stacks).header()}


async def update(api: Api, name: str, image: str = "", **container: Any) -> int:
    """Update a service as docker does; the version that this makes."""
    service = await api.ok("GET", f"/services/{name}")
    spec = service["Spec"]
    spec["TaskTemplate"]["ContainerSpec"] |= {"Image": image} if image else {}
    spec["TaskTemplate"]["ContainerSpec"] |= container
    await api.ok("POST", f"/services/{service['ID']}/update?version={service['Version']['Index']}", spec)
    return api.index


async def image(api: Api, name: str = "web", at: int = 0) -> str:
    if at:
        found = (await api.ok("GET", f"/shoal/history/state?at={at}&service={name}"))["Services"][0]
    else:
        found = await api.ok("GET", f"/services/{name}")
    return str(found["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])


async def back(api: Api, to: int | str, what: str = "web", **headers: str) -> dict[str, Any]:
    """Look at the plan, which must change nothing, and roll back."""
    body = {"To": str(to), **({"All": True} if what == "all" else {"Service": what})}
    before = api.index
    planned = await api.ok("POST", "/shoal/rollback/plan", body, **headers)
    assert api.index == before
    done: dict[str, Any] = await api.ok("POST", "/shoal/rollback", body, **headers)
    assert done["Lost"] == planned["Lost"]
    return planned | done


def config(name: str, content: str, **labels: str) -> dict[str, Any]:
    return {"Name": name, "Data": b64encode(content.encode()).decode(), "Labels": labels}


def using(kind: str, id: str, name: str) -> dict[str, Any]:
    file = {"Name": name, "UID": "0", "GID": "0", "Mode": 292}
    return {f"{kind}s": [{f"{kind}ID": id, f"{kind}Name": name, "File": file}]}


# --- looking --------------------------------------------------------------------------------------------


async def test_each_version_has_its_state(history: Api) -> None:
    await history.service("web")
    first = history.index
    second = await update(history, "web", "nginx:2")
    await history.ok("DELETE", "/services/web")
    last = history.index
    assert [await image(history, at=version) for version in (first, second)] == ["nginx:1.27", "nginx:2"]
    for version in (first - 1, last):
        status, said = await history("GET", f"/shoal/history/state?at={version}&service=web")
        assert (status, said["message"]) == (404, f"there was no service web at version {version}")
    listed = await history.ok("GET", "/shoal/history?service=web")
    assert [(each["Version"], each["Action"]) for each in listed] == [
        (first, "create"),
        (second, "update"),
        (last, "remove"),
    ]
    assert await history.ok("GET", "/shoal/history?service=other") == []
    found = await history.ok("GET", f"/shoal/history/changes?from={first}&to={second}")
    assert found["Changes"] == [
        {
            "Action": "update",
            "Kind": "service",
            "Name": "web",
            "Differences": ["TaskTemplate.ContainerSpec.Image: nginx:1.27 → nginx:2"],
        }
    ]
    found = await history.ok("GET", f"/shoal/history/changes?from={first}&service=web")
    assert [each["Action"] for each in found["Changes"]] == ["remove"]


async def test_versions_follow_the_log_when_a_clock_is_set_back(
    history: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    noon = history.manager.clock.now()
    hour = 3600 * SECOND

    def at(time: int) -> None:
        monkeypatch.setattr(history.manager.clock, "now", lambda: time)

    at(noon)
    await history.service("web")
    await update(history, "web", "nginx:2")
    at(noon - hour)
    third = await update(history, "web", "nginx:3")
    at(noon + hour)
    fourth = await update(history, "web", "nginx:4")
    listed = await history.ok("GET", "/shoal/history")
    assert [each["Version"] for each in listed] == sorted(each["Version"] for each in listed)
    assert await image(history, at=third) == "nginx:3"
    for moment, version in ((noon - hour, third), (noon, third), (noon + hour, fourth)):
        found = await history.ok("GET", f"/shoal/history/state?at={rfc3339(moment)}")
        assert found["Version"] == version


async def test_what_was_before_the_history_is_not_made_up(history: Api) -> None:
    status, said = await history("GET", "/shoal/history/state?at=2020-01-01T00:00:00Z")
    assert (status, said["message"]) == (
        404,
        "the history is empty: it begins with the next change",
    )
    await history.service("web")
    first = history.index
    record = next(iter(history.manager.store.view().all(AuditRecord)))
    status, said = await history("GET", "/shoal/history/state?at=2020-01-01T00:00:00Z")
    assert status == 404
    assert f"begins with the change at {rfc3339(record.created_at)}" in said["message"]
    assert said["message"].endswith(f"The state before that is version {first - 1}")
    assert (await history("GET", f"/shoal/history/state?at={first - 1}"))[0] == 200
    assert (await history("GET", f"/shoal/history/state?at={first - 2}"))[0] == 404
    assert (await history("GET", f"/shoal/history/state?at={first + 100}"))[0] == 400
    # A record of an earlier release says nothing of the state before it.
    second = await update(history, "web", "nginx:2")

    def forget(tx: Any) -> None:
        for each in list(tx.all(AuditRecord)):
            tx.update(replace(each, before=b""))

    await history.manager.store.update(forget)
    assert (await history("GET", f"/shoal/history/state?at={first}"))[0] == 404
    third = await update(history, "web", "nginx:3")
    assert await image(history, at=third - 1) == "nginx:2"
    assert second < third


async def test_old_versions_go_and_the_rest_stays_right(
    history: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(records, "KEPT", 3)
    monkeypatch.setattr("manager.history.past.KEPT", 3)
    await history.service("web")
    versions = [await update(history, "web", f"nginx:{number}") for number in range(2, 8)]
    assert len(await history.ok("GET", "/shoal/history")) == 3
    assert [await image(history, at=version) for version in versions[-3:]] == [
        "nginx:5",
        "nginx:6",
        "nginx:7",
    ]
    assert (await history("GET", f"/shoal/history/state?at={versions[-4]}"))[0] == 404


async def test_what_shoal_does_itself_lets_old_versions_go(
    history: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A service that scales by its load all day, and no user who changes anything."""
    monkeypatch.setattr(records, "KEPT", 3)
    await history.service("web")

    def scale(tx: Transaction) -> None:
        old = tx.by_name(Service, "web")
        assert old is not None
        new = replace(old, spec=with_replicas(old.spec, replicas(old.spec) + 1))
        tx.update(new)
        records.record_own(tx, old, new)

    for _ in range(6):
        await history.manager.store.update(scale)
    assert history.manager.store.view().count(AuditRecord) == 3


async def test_a_full_log_refuses_no_large_change(history: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "KEPT", 80)
    conf = (await history.ok("POST", "/configs/create", config("conf", "a")))["ID"]
    for number in range(80):
        container = {"Image": "nginx", **using("Config", conf, "conf")}
        await history.service(f"web{number}", TaskTemplate={"ContainerSpec": container})
    await history.ok("POST", "/shoal/configs/conf/versions", config("conf", "b"))
    await history.service("more")
    assert history.manager.store.view().count(AuditRecord) == 80


async def test_a_rollback_says_that_a_name_keeps_its_newest_content(history: Api) -> None:
    conf = (await history.ok("POST", "/configs/create", config("conf", "a")))["ID"]
    container = {"Image": "nginx", **using("Config", conf, "conf")}
    await history.service("web", TaskTemplate={"ContainerSpec": container})
    first = history.index
    await history.ok("POST", "/shoal/configs/conf/versions", config("conf", "b"))
    (told,) = (await back(history, first))["Lost"]
    assert "config conf.1. The name conf still refers to the newest content" in told


async def test_a_rollback_says_that_a_route_keeps_the_newest_content(history: Api) -> None:
    def pem() -> dict[str, str]:
        return config("tls", certificate("a.test", time.time_ns()))

    await history.ok("POST", "/secrets/create", pem())
    labels = {"shoal.http.host": "a.test", "shoal.http.port": "80", "shoal.http.tls": "tls"}
    await history.service("web", Labels=labels)
    first = history.index
    assert (await back(history, first))["Lost"] == []
    await history.ok("POST", "/shoal/secrets/tls/versions", pem())
    (told,) = (await back(history, first))["Lost"]
    assert "routes go on with the newest content of secret tls" in told


async def test_a_removed_secret_of_a_route_holds_back_only_its_service(history: Api) -> None:
    await history.ok("POST", "/secrets/create", config("tls", certificate("a.test", time.time_ns())))
    labels = {"shoal.http.host": "a.test", "shoal.http.port": "80", "shoal.http.tls": "tls"}
    await history.service("web", Labels=labels)
    await history.service("other")
    there = history.index
    for path in ("/services/web", "/services/other", "/secrets/tls"):
        await history.ok("DELETE", path)
    done = await back(history, there, "all")
    why = (
        "Service web cannot be rolled back: secret tls was removed, and its content is no longer stored. "
        "Create it again."
    )
    assert (done["Lost"], [*done["Services"]]) == ([why], ["other"])


async def test_it_survives_a_snapshot(history: Api) -> None:
    await history.service("web")
    first = history.index
    await update(history, "web", "nginx:2")
    store = history.manager.store
    other = Store(history.manager.clock, history.manager.rng)
    other.restore(store.view().index, store.snapshot())
    history.manager.store = other
    history.manager.proposer = LocalProposer(other)
    assert await image(history, at=first) == "nginx:1.27"


async def test_what_shoal_does_itself_is_a_version_too(history: Api) -> None:
    """An update that fails and is rolled back: the state in between was another."""
    await history.service("web")
    failed = await update(history, "web", "nginx:broken")
    service = history.manager.store.view().by_name(Service, "web")
    assert service is not None
    status = UpdateStatus(state=UpdateState.ROLLBACK_STARTED)
    await history.manager.store.update(SetUpdateStatus(service, status, service.previous_spec).apply)
    assert await image(history) == "nginx:1.27"
    assert await image(history, at=failed) == "nginx:broken"
    assert (await history.ok("GET", "/shoal/history"))[-1]["User"] == "shoal"


async def test_no_secret_is_shown_or_kept(history: Api) -> None:
    await history.ok("POST", "/secrets/create", config("key", "confidential"))
    made = history.index
    data = config("key", "confidential")["Data"]
    found = await history.ok("GET", f"/shoal/history/state?at={made}")
    assert found["Secrets"][0]["Spec"]["Name"] == "key"
    assert data not in str(found)
    await history.ok("DELETE", "/secrets/key")
    assert data not in str(await history.ok("GET", f"/shoal/history/state?at={made}"))
    assert data.encode() not in b"".join(history.manager.store.snapshot())


# --- going back -----------------------------------------------------------------------------------------


async def test_a_service_goes_back_by_an_ordinary_update_and_forth_again(history: Api) -> None:
    await history.service("web", UpdateConfig={"Parallelism": 2, "Order": "start-first"})
    first = history.index
    await update(history, "web", "nginx:2")
    await update(history, "web", "nginx:3", Env=["A=1"])
    done = await back(history, first, **as_(UserRole.DEPLOYER))
    assert [*done["Services"]] == ["web"]
    assert done["Changes"][0]["Differences"] == [
        "TaskTemplate.ContainerSpec.Image: nginx:3 → nginx:1.27",
        "TaskTemplate.ContainerSpec.Env changed: A",
    ]
    assert "Service web would be updated" in done["Sentences"][0]
    service = await history.ok("GET", "/services/web")
    assert service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx:1.27"
    assert service["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "nginx:3"
    assert (await history.ok("GET", "/shoal/history"))[-1]["User"] == "ann"
    await back(history, done["Undo"])
    assert await image(history) == "nginx:3"
    assert (await back(history, history.index))["Services"] == {}


async def test_all_that_was_removed_comes_back(history: Api) -> None:
    network = (await history.ok("POST", "/networks/create", {"Name": "inside", "Driver": "overlay"}))["Id"]
    conf = (await history.ok("POST", "/configs/create", config("conf", "old", a="b")))["ID"]
    container = {"Image": "nginx", **using("Config", conf, "conf")}
    template = {"ContainerSpec": container, "Networks": [{"Target": network}]}
    await history.service("web", TaskTemplate=template, Mode={"Replicated": {"Replicas": 3}})
    await history.service("other")
    there = history.index
    for path in ("/services/web", f"/networks/{network}", f"/configs/{conf}"):
        await history.ok("DELETE", path)
    await history.service("later")
    done = await back(history, there, "all")
    assert sorted((each["Action"], each["Kind"], each["Name"]) for each in done["Changes"]) == [
        ("create", "config", "conf"),
        ("create", "network", "inside"),
        ("create", "service", "web"),
        ("remove", "service", "later"),
    ]
    service = await history.ok("GET", "/services/web")
    template = service["Spec"]["TaskTemplate"]
    networks, configs = await history.ok("GET", "/networks"), await history.ok("GET", "/configs")
    assert template["Networks"] == [{"Target": next(n["Id"] for n in networks if n["Name"] == "inside")}]
    assert template["ContainerSpec"]["Configs"][0]["ConfigID"] == configs[0]["ID"]
    assert configs[0]["Spec"]["Data"] == config("", "old")["Data"]
    assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 3}}
    assert (await history("GET", "/services/later"))[0] == 404


async def test_a_config_with_other_content_by_now_comes_back_beside_it(history: Api) -> None:
    conf = (await history.ok("POST", "/configs/create", config("conf", "old")))["ID"]
    for name in ("web", "other"):
        container = {"Image": "nginx", **using("Config", conf, "conf")}
        await history.service(name, TaskTemplate={"ContainerSpec": container})
    there = history.index
    await history.ok("DELETE", "/services/web")
    await history.ok("DELETE", "/services/other")
    await history.ok("DELETE", f"/configs/{conf}")
    newer = (await history.ok("POST", "/configs/create", config("conf", "new")))["ID"]
    for name in ("web", "other"):
        await back(history, there, name)
    configs = {each["Spec"]["Name"]: each for each in await history.ok("GET", "/configs")}
    assert configs.keys() == {"conf", "conf.1"}
    assert configs["conf"]["ID"] == newer
    assert configs["conf.1"]["Spec"]["Data"] == config("", "old")["Data"]
    for name in ("web", "other"):
        container = (await history.ok("GET", f"/services/{name}"))["Spec"]["TaskTemplate"]["ContainerSpec"]
        assert container["Configs"][0]["ConfigID"] == configs["conf.1"]["ID"]


async def test_a_removed_secret_does_not_come_back(history: Api) -> None:
    key = (await history.ok("POST", "/secrets/create", config("key", "old")))["ID"]
    container = {"Image": "nginx:1", **using("Secret", key, "key")}
    await history.service("web", TaskTemplate={"ContainerSpec": container})
    await history.service("other", Mode={"Replicated": {"Replicas": 2}})
    there = history.index
    await history.ok("DELETE", "/services/web")
    await history.ok("DELETE", "/services/other")
    await history.ok("DELETE", "/secrets/key")
    why = (
        "Service web cannot be rolled back: secret key was removed, and its content is no longer stored. "
        "Create it again."
    )
    body = {"To": str(there), "Service": "web"}
    for path in ("/shoal/rollback/plan", "/shoal/rollback"):
        assert await history("POST", path, body) == (400, {"message": why})
    done = await back(history, there, "all")
    assert (done["Lost"], [*done["Services"]]) == ([why], ["other"])
    again = (await history.ok("POST", "/secrets/create", config("key", "new")))["ID"]
    await back(history, there)
    container = (await history.ok("GET", "/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert container["Secrets"][0]["SecretID"] == again


async def test_contents_of_configs_are_kept_within_bounds(
    history: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(previous_specs, "CONTENTS", 2)
    names = {"a": "1", "b": "2", "c": "3", "large": "x" * previous_specs.MAX_CONTENT}
    for name, content in names.items():
        await history.ok("POST", "/configs/create", config(name, content))
    there = history.index
    for name in names:
        await history.ok("DELETE", f"/configs/{name}")
    await back(history, there, "all")
    assert [each["Spec"]["Name"] for each in await history.ok("GET", "/configs")] == ["b", "c"]


async def test_nodes_have_their_labels_and_availability_again(history: Api) -> None:
    await history.node("n1", "host1")
    there = history.index
    node = await history.ok("GET", "/nodes/n1")
    spec = {"Role": "worker", "Availability": "drain", "Labels": {"a": "b"}}
    await history.ok("POST", f"/nodes/n1/update?version={node['Version']['Index']}", spec)
    assert (await back(history, there, "all", **as_(UserRole.DEPLOYER)))["Changes"] == []
    done = await back(history, there, "all", **as_(UserRole.OPERATOR))
    assert done["Sentences"][0] == "Node host1 would get availability active and the labels that it had."
    found = history.manager.store.view().get(Node, "n1")
    assert found is not None
    assert (found.spec.availability, found.spec.labels or {}) == ("active", {})


async def test_a_node_that_joined_later_was_not_there(history: Api) -> None:
    await history.service("web")
    there = history.index
    await history.node("n1", "host1")
    node = await history.ok("GET", "/nodes/n1")
    changed = {"Role": "worker", "Availability": "drain"}
    await history.ok("POST", f"/nodes/n1/update?version={node['Version']['Index']}", changed)
    assert past(history.manager.store.view(), there).get(Node, "n1") is None


async def test_many_services_go_back_in_several_writes(history: Api) -> None:
    for number in range(90):
        await history.service(f"web{number}")
    there = history.index
    for number in range(90):
        await update(history, f"web{number}", "nginx:2")
    before = history.index
    done = await back(history, there, "all")
    assert len(done["Services"]) == 90
    assert history.index - before == 3
    assert {service.spec.task_template.container_spec.image for service in _services(history)} == {  # type: ignore[union-attr]
        "nginx:1.27"
    }


def _services(api: Api) -> list[Service]:
    return list(api.manager.store.view().all(Service))


async def test_a_service_may_change_its_mode_on_the_way_back(history: Api) -> None:
    await history.service("web")
    there = history.index
    await history.ok("DELETE", "/services/web")
    await history.service("web", Mode={"Global": {}})
    await back(history, there)
    assert (await history.ok("GET", "/services/web"))["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}


async def test_an_explanation_names_the_last_change(history: Api) -> None:
    id = await history.service("web")
    await history.put(Task(id="t1", service_id=id, slot=1, desired_state=TaskState.RUNNING))
    assert "changed it" not in str(await history.ok("GET", "/shoal/services/web/explain"))
    changed = await update(history, "web", "nginx:broken")
    told = await history.ok("GET", "/shoal/services/web/explain")
    assert "ago: TaskTemplate.ContainerSpec.Image: nginx:1.27 → nginx:broken. " in told["Why"][-1]
    assert told["Why"][-1].endswith(f"`shoal rollback web --to {changed - 1}` undoes that change.")
    await back(history, changed - 1)
    assert await image(history) == "nginx:1.27"


# --- teams ----------------------------------------------------------------------------------------------


async def test_a_team_travels_in_its_own_stack_only(history: Api) -> None:
    ann = as_(UserRole.DEPLOYER, "shop")
    for stack in ("shop", "blog"):
        await history.service(f"{stack}_web", Labels={STACK: stack})
        await history.ok("POST", "/configs/create", config(f"{stack}_conf", stack, **{STACK: stack}))
    there = history.index
    for stack in ("shop", "blog"):
        await update(history, f"{stack}_web", "nginx:2")
    assert {each["Name"] for each in await history.ok("GET", "/shoal/history", **ann)} == {
        "shop_web",
        "shop_conf",
    }
    found = await history.ok("GET", f"/shoal/history/state?at={there}", **ann)
    assert "blog" not in str(found)
    changes = await history.ok("GET", f"/shoal/history/changes?from={there}", **ann)
    assert [each["Name"] for each in changes["Changes"]] == ["shop_web"]
    assert (await history("POST", "/shoal/rollback", {"To": str(there), "Service": "blog_web"}, **ann))[
        0
    ] == 404
    done = await back(history, there, "all", **ann)
    assert [*done["Services"]] == ["shop_web"]
    assert {each.split()[1].rstrip(":") for each in done["Sentences"]} == {"shop_web"}
    assert [await image(history, name) for name in ("shop_web", "blog_web")] == ["nginx:1.27", "nginx:2"]
    body = {"To": str(there), "Stack": "blog"}
    assert [*(await history.ok("POST", "/shoal/rollback", body))["Services"]] == ["blog_web"]


async def test_nobody_gets_more_by_going_back_than_he_may_have(history: Api) -> None:
    mounts = [{"Type": "bind", "Source": "/etc", "Target": "/etc"}]
    await history.service("web", TaskTemplate={"ContainerSpec": {"Image": "nginx", "Mounts": mounts}})
    there = history.index
    await update(history, "web", Mounts=[])
    for path in ("/shoal/rollback/plan", "/shoal/rollback"):
        status, said = await history(
            "POST", path, {"To": str(there), "Service": "web"}, **as_(UserRole.DEPLOYER)
        )
        assert status == 403
        assert "/etc of the node" in said["message"]


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"To": "1"},
        {"To": "", "All": True},
        {"To": "tomorrow", "All": True},
        {"To": "1", "All": True, "Service": "a"},
    ],
)
async def test_what_means_nothing_is_refused(history: Api, body: dict[str, Any]) -> None:
    assert (await history("POST", "/shoal/rollback", body))[0] == 400


def test_a_config_is_kept_by_its_removal_only() -> None:
    old = Config(id="c", spec=replace(Config(id="c").spec, name="conf", data="eA=="))
    assert previous_specs.content(old, None) == "eA=="
    assert previous_specs.content(old, old) == ""
    assert b"eA==" not in previous_specs.specification(old)


async def test_a_dependency_that_was_reversed_goes_back(history: Api) -> None:
    async def depend(name: str, on: str) -> None:
        found = await history.ok("GET", f"/services/{name}")
        spec = found["Spec"] | {"Labels": {"shoal.depends-on": on} if on else {}}
        await history.ok("POST", f"/services/{name}/update?version={found['Version']['Index']}", spec)

    await history.service("db")
    await history.service("app", Labels={"shoal.depends-on": "db"})
    there = history.index
    await depend("app", "")
    await depend("db", "app")
    assert [*(await back(history, there, "all"))["Services"]] == ["db", "app"]


async def test_a_rollback_says_what_it_does_with_steps(history: Api) -> None:
    await history.service("migrate", Mode={"ReplicatedJob": {}})
    await history.service("app", Labels={"shoal.depends-on": "migrate:service_completed_successfully"})
    there = history.index
    await update(history, "migrate", "nginx:2")
    done = await back(history, there, "all")
    assert "without waiting" in done["Steps"][0]
    assert done["FailedSteps"] == []

    def fail(tx: Transaction) -> None:
        step = tx.by_name(Service, "migrate")
        assert step is not None
        assert step.job_status is not None
        tx.update(
            replace(step, job_status=replace(step.job_status, failure=JobProblem(at=1, cause="exit 3")))
        )

    await history.manager.store.update(fail)
    again = await back(history, there, "all")
    assert again["Steps"] == []
    assert "`shoal service update --force migrate`" in again["FailedSteps"][0]
    assert (await back(history, there, "app"))["FailedSteps"] == []


async def test_a_rollback_does_not_run_a_step_beside_a_lost_run(history: Api) -> None:
    await history.service("migrate", Mode={"ReplicatedJob": {}})
    await history.service("app", Labels={"shoal.depends-on": "migrate:service_completed_successfully"})
    there = history.index
    await update(history, "migrate", "nginx:2")

    def lose(tx: Transaction) -> None:
        step = tx.by_name(Service, "migrate")
        assert step is not None
        node = Node(id="lost")
        tx.create(replace(node, status=replace(node.status, state=NodeState.DOWN)))
        task = Task(id="run", service_id=step.id, slot=1, node_id="lost", job_iteration=iteration(step))
        tx.create(replace(task, status=replace(task.status, state=TaskState.RUNNING)))

    await history.manager.store.update(lose)
    with pytest.raises(AssertionError, match="shoal service rm migrate"):
        await history.ok("POST", "/shoal/rollback", {"To": str(there), "All": True})
    with pytest.raises(AssertionError, match="may still be running on node"):
        await history.ok("POST", "/shoal/rollback/plan", {"To": str(there), "All": True})
    await history.ok("DELETE", "/services/migrate")
    assert "migrate" in (await back(history, there, "all"))["Services"]
