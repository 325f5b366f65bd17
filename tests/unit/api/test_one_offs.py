"""A one-off has its service's settings, and is none of its tasks."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import (
    AuditRecord,
    Network,
    Node,
    NodeDescription,
    ReplicatedVolume,
    Service,
    Task,
    TaskStatus,
)
from cluster.objects.task import RestartHistory
from cluster.protocol.one_offs import RUN_TIMEOUT
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import NetworkSpec
from cluster.states import TaskState
from cluster.template import Fields, expand
from cluster.values.stack_label import STACK
from cluster.volumes.replicated import follows_task
from manager.dispatcher.records import serving
from manager.one_offs.controller import decide
from manager.orchestrator.plan import Delete, Desire
from manager.orchestrator.snapshot import TaskFactory
from tests.unit.api.manager import Api

RUN = "/shoal/services/s_web/run"
RUNS = TaskStatus(state=TaskState.RUNNING)


async def web(api: Api, **container: Any) -> Service:
    template = {"ContainerSpec": {"Image": "a", "Args": ["serve"], "Env": ["A=1", "B=2"], **container}}
    labels = {STACK: "s", "shoal.ready.cmd": "true", "shoal.container.shm-size": "1m"}
    await api.put(AuditRecord(id="first"))  # from now on changes are recorded
    await api.node("n1", "one")
    id = await api.service("s_web", TaskTemplate=template, Labels=labels)
    found = api.manager.store.view().get(Service, id)
    assert found is not None
    return found


async def one_off(api: Api, **body: Any) -> Task:
    id = (await api.ok("POST", RUN, body))["ID"]
    found = api.manager.store.view().get(Task, id)
    assert found is not None
    return found


async def replica(api: Api, service: Service, state: TaskState) -> None:
    task = TaskFactory(api.manager.rng).new_task(service, 1, slot=1, node_id="n1")
    await api.put(replace(task, status=TaskStatus(state=state), running_at=1))


def team(*allow: str, stack: str = "s") -> dict[str, str]:
    return {CALLER: Caller("kim", UserRole.VIEWER, (stack,), allow=allow).header()}


async def test_it_has_the_settings_but_no_place_in_the_service(api: Api) -> None:
    service = await web(api)
    task = await one_off(api, Command=["migrate", "s3cr3t"], Env=["B=3"])
    container, view = task.spec.container_spec, api.manager.store.view()
    assert container is not None
    assert (container.args, container.env) == (["migrate", "s3cr3t"], ["A=1", "B=3"])
    assert set(task.service_labels) == {STACK, "shoal.container.shm-size"}
    assert not view.tasks_of_service(service.id)
    assert not serving(replace(task, status=RUNS), view.get(Node, "n1"))
    record = list(view.all(AuditRecord))[-1]
    assert (record.action, record.stack, record.differences) == ("run", "s", ("Command: migrate …",))
    assert [each["Action"] for each in await api.ok("GET", "/shoal/history")] == ["create"]


async def test_it_takes_the_right_and_the_stack(api: Api) -> None:
    await web(api)
    assert (await api("POST", RUN, {}, **team()))[0] == 403
    assert list(api.manager.store.view().all(AuditRecord))[-1].differences[-1].startswith("refused")
    assert (await api("POST", RUN, {}, **team("run", stack="other")))[0] == 404
    assert (await api("POST", RUN, {"User": "root"}, **team("run")))[0] == 403
    own, others = await api.ok("POST", RUN, {}, **team("run")), await one_off(api)
    assert (await api("DELETE", f"/shoal/runs/{others.id}", **team("run")))[0] == 403
    await api.ok("DELETE", f"/shoal/runs/{own['ID']}", **team("run"))


async def test_a_refusal_has_one_record_with_the_program(api: Api) -> None:
    await web(api)
    for body in ({"Command": ["id", "-u"], "User": "0"}, {}):
        assert (await api("POST", RUN, body, **team()))[0] == 403
    records = [each for each in api.manager.store.view().all(AuditRecord) if each.action == "run"]
    told = {each.differences[:-1] for each in records}
    assert (len(records), told) == (2, {("id with 1 argument", "as 0"), ("the service's command",)})


async def test_a_command_in_one_word_is_recorded_without_its_arguments(api: Api) -> None:
    await web(api)
    await one_off(api, Command=["mysql -ps3cr3t"])
    assert list(api.manager.store.view().all(AuditRecord))[-1].differences == ("Command: mysql …",)


async def test_only_an_admin_chooses_its_user(api: Api) -> None:
    await web(api, User="1000")
    deployer = {CALLER: Caller("kim", UserRole.DEPLOYER, ("s",), allow=("run",)).header()}
    assert (await api("POST", RUN, {"User": "0"}, **deployer))[0] == 403
    assert "refused: only an admin" in list(api.manager.store.view().all(AuditRecord))[-1].differences[-1]
    await one_off(api, User="0")


async def test_the_callers_variables_are_no_templates(api: Api) -> None:
    await web(api, Env=["OWN={{.Service.Name}}"])
    given = ["A=Hi {{.Service.Name}}", "B=ab{{cd", "C={{{=}}{{{{"]
    container = (await one_off(api, Env=given)).spec.container_spec
    assert container is not None
    assert [expand(each, Fields(service_name="web")) for each in container.env or ()] == ["OWN=web", *given]


async def test_a_team_gets_no_power_over_a_node(api: Api) -> None:
    await web(api, Mounts=[{"Type": "bind", "Source": "/srv", "Target": "/srv"}])
    assert (await api("POST", RUN, {}, **team("run")))[0] == 403


async def test_it_counts_in_the_quota(api: Api) -> None:
    await web(api)
    await api.ok("POST", "/shoal/quotas/s", {"Bounds": {"Tasks": 2}})
    await one_off(api)
    status, said = await api("POST", RUN, {})
    assert status == 403
    assert "would exceed its quota" in said["message"]


async def test_it_gets_no_empty_volume_and_is_no_second_writer(api: Api) -> None:
    service = await web(api, Mounts=[{"Type": "volume", "Source": "s_data-{{.Task.Slot}}", "Target": "/d"}])
    assert "--no-volumes" in (await api("POST", RUN, {}))[1]["message"]
    await one_off(api, NoVolumes=True)
    await replica(api, service, TaskState.SHUTDOWN)
    spec = (await one_off(api)).spec
    assert spec.container_spec is not None
    assert spec.placement is not None
    assert [(m.source, m.read_only) for m in spec.container_spec.mounts or ()] == [("s_data-1", False)]
    assert spec.placement.constraints == ["node.id==n1"]
    await replica(api, service, TaskState.RUNNING)
    assert "s_data-1 is read-only" in (await api.ok("POST", RUN, {}))["Warnings"][0]


async def test_a_rehearsal_can_reach_neither_the_data_nor_the_server(api: Api) -> None:
    nowhere = Network(id="nowhere", spec=NetworkSpec(name="none"), driver="null", predefined=True)
    await api.put(nowhere)
    written = [
        {"Type": "volume", "Source": "s_data", "Target": "/var/lib/mysql"},
        {"Type": "bind", "Source": "/srv/sockets", "Target": "/run/mysqld"},
        {"Type": "bind", "Source": "/srv/my.cnf", "Target": "/etc/my.cnf"},
    ]
    await web(
        api, Mounts=[*written, {"Type": "bind", "Source": "/srv/tls", "Target": "/tls", "ReadOnly": True}]
    )
    spec = (await one_off(api, Rehearsal=True)).spec
    assert [(each.target, each.read_only) for each in spec.mounts] == [("/etc/my.cnf", True), ("/tls", True)]
    assert [each.target for each in spec.networks] == [nowhere.id]


async def test_it_can_fill_a_volume_that_the_service_has_left_empty(api: Api) -> None:
    await web(api, Mounts=[{"Type": "volume", "Source": "s_data", "Target": "/d"}])
    for id, description, chosen in (
        ("n2", NodeDescription(empty_volumes={"s_data": 2}), "n2"),
        ("n3", NodeDescription(empty_volumes={"s_data": 1}), "n2"),
        ("n4", NodeDescription(local_volumes={"s_data": 1}), "n4"),
    ):
        await api.node(id, id, description=description)
        placement = (await one_off(api)).spec.placement
        assert placement is not None
        assert placement.constraints == [f"node.id=={chosen}"]


async def test_a_replicated_volume_does_not_follow_it(api: Api) -> None:
    options = {"DriverConfig": {"Name": "shoal"}}
    await web(api, Mounts=[{"Type": "volume", "Source": "s_data", "Target": "/d", "VolumeOptions": options}])
    await api.put(ReplicatedVolume(id="s_data", node_id="n1"))
    task = await one_off(api)
    assert task.spec.placement is not None
    assert task.spec.placement.constraints == ["node.id==n1"]
    assert not follows_task(task)


async def test_it_is_removed_without_its_client(api: Api) -> None:
    service, store = await web(api), api.manager.store
    task = await one_off(api)
    assert not decide(store.view(), task.id, task.created_at).steps
    assert decide(store.view(), task.id, task.created_at + RUN_TIMEOUT).steps == [(Delete(task),)]
    await store.update(lambda tx: tx.update(replace(task, node_id="n1", status=RUNS)))
    assert not decide(store.view(), task.id, task.created_at + RUN_TIMEOUT).steps
    await api.ok("DELETE", f"/services/{service.id}")
    ((change,),) = decide(store.view(), task.id, task.created_at).steps
    assert isinstance(change, Desire)
    assert change.reason == "its service was removed"


async def test_it_writes_what_is_shared_or_only_read(api: Api) -> None:
    def template(read_only: str = "") -> dict[str, Any]:
        mounts = [
            {"Type": "volume", "Source": name, "Target": f"/{name}", "ReadOnly": name == read_only}
            for name in ("media", "static", "db")
        ]
        return {"ContainerSpec": {"Image": "a", "Mounts": mounts}}

    await api.node("n1", "one")
    store = api.manager.store
    own = await api.service(
        "s_web", TaskTemplate=template(), Labels={STACK: "s", "shoal.data.shared": "/media"}
    )
    other = await api.service("s_other", TaskTemplate=template(read_only="static"), Labels={STACK: "s"})
    await replica(api, store.view().get(Service, own), TaskState.SHUTDOWN)
    await replica(api, store.view().get(Service, other), TaskState.RUNNING)
    answer = await api.ok("POST", RUN, {})
    mounts = store.view().get(Task, answer["ID"]).spec.mounts
    assert [each.source for each in mounts if each.read_only] == ["db"]
    assert "`x-shoal: {data.shared: [/db, /media]}`" in answer["Warnings"][-1]


async def test_only_a_deployer_chooses_its_image(api: Api) -> None:
    service = await web(api)
    assert (await api("POST", RUN, {"Image": "b"}, **team("run")))[0] == 403
    assert (await api("POST", RUN, {"Image": "not an image"}))[0] == 400
    assert (await one_off(api, Image="b")).spec.image == "b"
    assert api.manager.store.view().get(Service, service.id) == service


async def test_a_task_that_has_recovered_from_its_crashes_keeps_its_volume(api: Api) -> None:
    service = await web(api, Mounts=[{"Type": "volume", "Source": "s_data", "Target": "/d"}])
    task = TaskFactory(api.manager.rng).new_task(service, 1, slot=1, node_id="n1")
    await api.put(replace(task, status=RUNS, running_at=1, restarts=RestartHistory(streak=5)))
    assert [mount.read_only for mount in (await one_off(api)).spec.mounts] == [True]
