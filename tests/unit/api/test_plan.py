"""POST /shoal/plan: what a change would do, told without doing it."""

import base64
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import (
    Network,
    Node,
    NodeDescription,
    NodeStatus,
    Service,
    Subnet,
    Task,
    TaskStatus,
    UpdateStatus,
)
from cluster.spec import NetworkSpec, NodeSpec, Resources
from cluster.states import Availability, NodeState, TaskState, UpdateState
from manager.api.workloads import plan
from manager.planning import Simulation
from manager.store import Transaction, View
from manager.store.tables import KINDS
from tests.unit.api.manager import REFUSED, Api, service_body

GB = 1 << 30


def _everything(view: View) -> dict[str, list[Any]]:
    return {kind: list(view.all(cls)) for kind, cls in KINDS.items()}


async def _plan(api: Api, **proposal: Any) -> dict[str, Any]:
    """The answer, with proof that nothing was written."""
    before, writes = _everything(api.manager.store.view()), api.index
    answer: dict[str, Any] = await api.ok("POST", "/shoal/plan", proposal)
    assert api.index == writes
    assert _everything(api.manager.store.view()) == before
    assert answer["Complete"]
    return answer


async def _become_real(api: Api) -> None:
    """Run what there is: the services get the tasks that the simulation gives them."""
    view = api.manager.store.view()
    simulation = Simulation(view, api.manager.clock.now(), api.manager.rng)
    await simulation.run({service.id for service in view.all(Service)})

    def write(tx: Transaction) -> None:
        for network in simulation.view.all(Network):
            stored = tx.get(Network, network.id)
            if stored is not None:
                tx.update(replace(network, version=stored.version))
        for service in simulation.view.all(Service):
            stored_service = tx.get(Service, service.id)
            assert stored_service is not None
            tx.update(replace(stored_service, endpoint=service.endpoint, update_status=service.update_status))
        for task in simulation.view.all(Task):
            old = tx.get(Task, task.id)
            if old is None:
                tx.create(task)
            else:
                tx.update(replace(task, version=old.version))

    await api.manager.store.update(write)


async def _nodes(api: Api, *names: str, memory: int = 4 * GB) -> None:
    for name in names:
        description = NodeDescription(
            hostname=name, resources=Resources(nano_cpus=4 * 10**9, memory_bytes=memory)
        )
        await api.node(name, name, description=description, spec=NodeSpec(labels={"zone": name}))


def _body(name: str = "web", replicas: int = 2, image: str = "nginx:1", **template: Any) -> dict[str, Any]:
    task = {"ContainerSpec": {"Image": image}, **template}
    return service_body(name, Mode={"Replicated": {"Replicas": replicas}}, TaskTemplate=task)


async def _deployed(api: Api, *bodies: dict[str, Any]) -> None:
    for body in bodies:
        await api.ok("POST", "/services/create", body)
    await _become_real(api)


def _at(places: list[dict[str, Any]]) -> list[str]:
    return sorted(place["Node"] for place in places)


@pytest.fixture
async def cluster(api: Api) -> Api:
    """The API of a cluster with two nodes."""
    founder = api.manager.store.view().get(Node, "founder")
    if founder is not None:
        await api.manager.store.update(
            lambda tx: tx.update(replace(founder, status=NodeStatus(state=NodeState.DOWN)))
        )
    await _nodes(api, "a", "b")
    return api


async def test_a_new_service(cluster: Api) -> None:
    answer = await _plan(cluster, Services=[_body()])
    (service,) = answer["Services"]
    assert service["Action"] == "create"
    assert _at(service["Starts"]) == ["a", "b"]
    assert "Service web would be created." in answer["Sentences"]
    assert "Service web: 2 tasks would start: 1 on a, 1 on b." in answer["Sentences"]


async def test_a_plan_of_too_many_tasks_is_refused(cluster: Api) -> None:
    status, answer = await cluster("POST", "/shoal/plan", {"Services": [_body(replicas=10_001)]})
    assert status == 400
    assert "10001 tasks" in answer["message"]


async def test_what_is_there_already(cluster: Api) -> None:
    await _deployed(cluster, _body())
    answer = await _plan(cluster, Services=[_body()])
    (service,) = answer["Services"]
    assert (service["Action"], service["Kept"]) == ("keep", 2)
    assert answer["Sentences"] == ["Service web would stay as it is: 2 tasks kept."]


async def test_an_update_replaces_tasks_where_they_are_or_moves_them(cluster: Api) -> None:
    await _deployed(cluster, _body(replicas=3))
    answer = await _plan(cluster, Services=[_body(replicas=3, image="nginx:2")])
    (service,) = answer["Services"]
    assert service["Changes"] == ["TaskTemplate.ContainerSpec.Image"]
    assert len(service["Replaced"]) + len(service["Moves"]) == 3
    assert service["Kept"] == 0
    assert (service["Order"], service["Parallelism"]) == ("stop-first", 1)
    assert any("1 at a time, each old task stops before the new one starts" in s for s in answer["Sentences"])
    answer = await _plan(
        cluster, Services=[_body(image="nginx:2", Placement={"Constraints": ["node.hostname==b"]})]
    )
    (service,) = answer["Services"]
    assert {(move["Source"], move["Target"]) for move in service["Moves"]} == {("a", "b")}


async def test_scaling_touches_no_other_task(cluster: Api) -> None:
    await _deployed(cluster, _body(replicas=2))
    (service,) = (await _plan(cluster, Services=[_body(replicas=5)]))["Services"]
    assert (len(service["Starts"]), service["Kept"], service["Stops"]) == (3, 2, [])
    answer = await _plan(cluster, Services=[_body(replicas=1)])
    (service,) = answer["Services"]
    assert (len(service["Stops"]), service["Kept"]) == (1, 1)
    assert any("1 task would stop" in sentence for sentence in answer["Sentences"])


async def test_what_fits_nowhere_says_why(cluster: Api) -> None:
    heavy = {"Reservations": {"MemoryBytes": 3 * GB}}
    answer = await _plan(cluster, Services=[_body(replicas=3, Resources=heavy)])
    (service,) = answer["Services"]
    assert len(service["Starts"]) == 2
    (misfit,) = service["Unplaced"]
    assert "insufficient resources on" in misfit["Reason"]
    (sentence,) = [s for s in answer["Sentences"] if "not fit on any node" in s]
    assert "1 task would not fit on any node" in sentence
    assert "insufficient resources" in sentence


async def test_what_waits_for_others_starts_after_them_or_says_why_not(cluster: Api) -> None:
    def waiting(name: str, others: str) -> dict[str, Any]:
        return service_body(name, Labels={"shoal.depends-on": others})

    job = service_body("init", Mode={"ReplicatedJob": {"MaxConcurrent": 1}})
    both = [waiting("web", "init:service_completed_successfully,db:service_healthy"), waiting("db", "init")]
    answer = await _plan(cluster, Services=[*both, job])
    assert [len(service["Starts"]) for service in answer["Services"]] == [1, 1, 1]
    answer = await _plan(cluster, Services=[waiting("web", "db:service_healthy")])
    assert (
        "Service web: 1 task would not start yet (slot 1): waits for db to be created." in answer["Sentences"]
    )
    status, refusal = await cluster("POST", "/shoal/plan", {"Services": [waiting("db", "web"), *both[:1]]})
    assert (status, refusal["message"]) == (400, "services wait for each other: web → db → web")


async def test_an_update_that_gets_stuck_keeps_what_runs(cluster: Api) -> None:
    await _deployed(cluster, _body(replicas=2))
    stuck = _body(replicas=2, image="nginx:2", Placement={"Constraints": ["node.labels.zone==nowhere"]})
    answer = await _plan(
        cluster, Services=[{**stuck, "UpdateConfig": {"Parallelism": 1, "Order": "start-first"}}]
    )
    (service,) = answer["Services"]
    assert service["Kept"] == 2
    assert [m["Reason"] for m in service["Unplaced"]]
    assert any("the old task would keep running" in sentence for sentence in answer["Sentences"])
    assert service["Outdated"] == 2
    waits = (
        "Service web: the update would wait without completing, and 2 of them would keep the old "
        "specification."
    )
    assert waits in answer["Sentences"]


async def test_the_one_task_that_an_update_leaves_gets_a_whole_sentence(cluster: Api) -> None:
    await _deployed(cluster, _body(replicas=1))
    stuck = _body(replicas=1, image="nginx:2", Placement={"Constraints": ["node.labels.zone==nowhere"]})
    answer = await _plan(cluster, Services=[{**stuck, "UpdateConfig": {"Order": "start-first"}}])
    waits = (
        "Service web: the update would wait without completing, and that task would keep the old "
        "specification."
    )
    assert waits in answer["Sentences"]


HOST_PORT = {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]}
OTHER_PORT = {"Ports": [{**HOST_PORT["Ports"][0], "PublishedPort": 8081}]}
GLOBAL = {"Mode": {"Global": {}}}
ONE_A_NODE = {"Placement": {"MaxReplicas": 1}}


@pytest.mark.parametrize(
    ("before", "after", "refused"),
    [
        ({"EndpointSpec": HOST_PORT}, {}, "port 8080/tcp"),
        ({"EndpointSpec": HOST_PORT, **GLOBAL}, {}, "port 8080/tcp"),
        (_body(**ONE_A_NODE), _body(image="nginx:2", **ONE_A_NODE), "a node takes 1 at most"),
        ({"EndpointSpec": HOST_PORT}, {"UpdateConfig": {"Order": "stop-first"}}, ""),
        ({"EndpointSpec": HOST_PORT}, {"EndpointSpec": OTHER_PORT}, ""),
        ({"EndpointSpec": HOST_PORT}, _body(replicas=1, image="nginx:2"), ""),
        ({"EndpointSpec": HOST_PORT}, _body(replicas=3), ""),
        ({"EndpointSpec": HOST_PORT, **_body(replicas=1)}, _body(replicas=1, image="nginx:2"), ""),
        (_body(**ONE_A_NODE), _body(image="nginx:2", Placement={"MaxReplicas": 2}), ""),
    ],
)
async def test_an_update_that_can_never_start_tasks_first_is_refused(
    cluster: Api, before: dict[str, Any], after: dict[str, Any], refused: str
) -> None:
    def drain(tx: Transaction) -> None:
        founder = tx.get(Node, "founder")
        assert founder is not None
        tx.update(replace(founder, spec=replace(founder.spec, availability=Availability.DRAIN)))

    await cluster.manager.store.update(drain)
    first = {**_body(), "UpdateConfig": {"Parallelism": 1, "Order": "start-first"}, **before}
    await _deployed(cluster, first)
    (service,) = await cluster.ok("GET", "/services")
    second = {**first, "TaskTemplate": _body(image="nginx:2")["TaskTemplate"], **after}
    planned, plan = await cluster("POST", "/shoal/plan", {"Services": [second]})
    path = f"/services/{service['ID']}/update?version={service['Version']['Index']}"
    updated, answer = await cluster("POST", path, second)
    assert (planned, updated) == ((400, 400) if refused else (200, 200))
    if refused:
        assert refused in answer["message"]
        assert "--update-order stop-first" in answer["message"]
        assert answer["message"] == f"{REFUSED}{plan['message']}"
    else:
        assert [outcome["Outdated"] for outcome in plan["Services"]] == [0]


async def test_a_host_name_brings_requests_and_new_tasks(cluster: Api) -> None:
    spec = NetworkSpec(name="ingress", driver="overlay", ingress=True)
    subnet = Subnet(subnet="10.0.0.0/24", gateway="10.0.0.1")
    ingress = Network(id="ingress", spec=spec, subnets=(subnet,), vni=4096)
    await cluster.manager.store.update(lambda tx: tx.create(ingress))
    await _deployed(cluster, _body(replicas=1))
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    answer = await _plan(cluster, Services=[{**_body(replicas=1), "Labels": labels}])
    (service,) = answer["Services"]
    assert service["Hosts"] == ["shop.example.org/"]
    assert (service["Changes"], service["Options"]) == (["Labels"], sorted(labels))
    assert "Labels (shoal.http.host, shoal.http.port) would change" in answer["Sentences"][0]
    assert (service["Kept"], len(service["Replaced"]) + len(service["Moves"])) == (0, 1)
    words = "Service web: it would get the HTTP requests for shop.example.org/."
    assert words in answer["Sentences"]


async def test_removing_makes_room(cluster: Api) -> None:
    heavy = {"Reservations": {"MemoryBytes": 3 * GB}}
    await _deployed(cluster, _body("one", 2, Resources=heavy))
    await _deployed(cluster, _body("two", 1, Resources=heavy))
    answer = await _plan(cluster, Remove=["one"])
    one, two = answer["Services"]
    assert (one["Action"], len(one["Stops"])) == ("remove", 2)
    assert (two["Name"], len(two["Starts"])) == ("two", 1)
    assert "Service two has pending tasks, which would be assigned to nodes." in answer["Sentences"]


async def test_a_stacks_plan_lists_no_service_of_another_stack(cluster: Api) -> None:
    heavy = {"Reservations": {"MemoryBytes": 3 * GB}}
    for name, replicas in (("one", 2), ("two", 1)):
        labels = {"com.docker.stack.namespace": name}
        await _deployed(cluster, {**_body(name, replicas, Resources=heavy), "Labels": labels})
    assert [each["Name"] for each in (await _plan(cluster, Remove=["one"]))["Services"]] == ["one"]


async def test_variables_are_named_without_their_values(cluster: Api) -> None:
    await _deployed(cluster, _body(ContainerSpec={"Image": "app", "Env": ["A=hunter", "KEY=hunter"]}))
    answer = await _plan(
        cluster, Services=[_body(ContainerSpec={"Image": "app", "Env": ["B=hunter", "KEY="]})]
    )
    assert "Env (added: B; emptied: KEY; removed: A) would change" in answer["Sentences"][0]
    assert "hunter" not in str(answer)


async def test_a_restart_of_another_service_is_no_part_of_a_plan(cluster: Api) -> None:
    await _deployed(cluster, _body("other", 1))
    (task,) = cluster.manager.store.view().all(Task)
    fresh = replace(task, node_id="", desired_state=TaskState.READY, status=TaskStatus(state=TaskState.NEW))
    await cluster.manager.store.update(lambda tx: tx.update(fresh))
    answer = await _plan(cluster, Services=[_body(replicas=1)])
    assert [each["Name"] for each in answer["Services"]] == ["web"]


async def test_global_services_and_jobs(cluster: Api) -> None:
    daemon = service_body("daemon", Mode={"Global": {}})
    job = service_body("job", Mode={"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 3}})
    answer = await _plan(cluster, Services=[daemon, job])
    found = {service["Name"]: service for service in answer["Services"]}
    assert _at(found["daemon"]["Starts"]) == ["a", "b"]
    assert len(found["job"]["Starts"]) == 3


async def test_a_stack_with_all_that_it_brings(cluster: Api) -> None:
    data = base64.b64encode(b"x").decode()
    reference = {
        "File": {"Name": "k", "UID": "0", "GID": "0", "Mode": 292},
        "SecretID": "",
        "SecretName": "s_key",
    }
    body = _body("s_web", Networks=[{"Target": "s_net"}])
    body["TaskTemplate"]["ContainerSpec"]["Secrets"] = [reference]
    stack = {
        "Networks": [{"Name": "s_net", "Driver": "overlay"}],
        "Secrets": [{"Name": "s_key", "Data": data}],
        "Services": [body],
    }
    answer = await _plan(cluster, **stack)
    assert [(o["Kind"], o["Name"], o["Action"]) for o in answer["Objects"]] == [
        ("network", "s_net", "create"),
        ("secret", "s_key", "create"),
    ]
    assert len(answer["Services"][0]["Starts"]) == 2


async def test_a_secret_s_new_version_rolls_its_services(cluster: Api) -> None:
    data = base64.b64encode(b"x").decode()
    id = (await cluster.ok("POST", "/secrets/create", {"Name": "key", "Data": data}))["ID"]
    body = _body()
    body["TaskTemplate"]["ContainerSpec"]["Secrets"] = [
        {"File": {"Name": "k", "UID": "0", "GID": "0", "Mode": 292}, "SecretID": id, "SecretName": "key"}
    ]
    await _deployed(cluster, body)
    answer = await _plan(cluster, Secrets=[{"Name": "key", "Data": base64.b64encode(b"y").decode()}])
    assert "Secret key would get version 2." in answer["Sentences"]
    (service,) = answer["Services"]
    assert service["Changes"] == ["TaskTemplate.ContainerSpec.Secrets"]
    assert len(service["Replaced"]) + len(service["Moves"]) == 2


async def test_a_plan_that_takes_too_long_says_so(cluster: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan, "TIMEOUT", 0)
    answer = await cluster.ok("POST", "/shoal/plan", {"Services": [service_body("web")]})
    assert not answer["Complete"]
    assert answer["Sentences"]


async def test_a_big_service_is_planned_in_few_steps(cluster: Api) -> None:
    await _deployed(cluster, _body(replicas=150))
    (service,) = (await _plan(cluster, Services=[_body(replicas=150, image="nginx:2")]))["Services"]
    assert len(service["Replaced"]) + len(service["Moves"]) == 150
    assert service["Parallelism"] == 1


@pytest.mark.parametrize(
    ("proposal", "status"),
    [
        ({"Services": [{"Name": "x"}]}, 400),
        ({"Services": 5}, 400),
        ({"Remove": ["nothing"]}, 404),
        ({"Services": [_body(Networks=[{"Target": "nothing"}])]}, 404),
        ({"Networks": [{"Name": ""}]}, 400),
    ],
)
async def test_refusals_are_those_of_the_change_itself(cluster: Api, proposal: Any, status: int) -> None:
    assert (await cluster("POST", "/shoal/plan", proposal))[0] == status


async def test_a_check_tells_all_refusals_at_once(api: Api) -> None:
    """Also those that only show beside what is there, or beside one another."""

    def publishing(name: str, port: int) -> dict[str, Any]:
        return service_body(name, EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": port}]})

    await api.ok("POST", "/services/create", publishing("there", 80))
    first, second, third = publishing("first", 80), publishing("second", 90), publishing("third", 90)
    before = api.index
    answer = await api.ok("POST", "/shoal/plan?check=true", {"Services": [first, second, third]})
    assert [(each["Kind"], each["Name"]) for each in answer["Refusals"]] == [
        ("service", "first"),
        ("service", "third"),
    ]
    assert "port '80' is already in use by service 'there'" in answer["Refusals"][0]["Message"]
    network = {"Name": "bad name"}
    answer = await api.ok("POST", "/shoal/plan?check=true", {"Networks": [network], "Services": [first]})
    assert [each["Name"] for each in answer["Refusals"]] == ["bad name"]
    assert api.index == before


def _mounting(name: str, mount: dict[str, Any], **more: Any) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": "app", "Mounts": [{"Target": "/data", **mount}]}}
    return service_body(name) | {"TaskTemplate": template, **more}


async def test_a_bind_source_is_doubted_until_a_task_has_found_it(api: Api) -> None:
    await _nodes(api, "a", "b", "c")
    bind, everywhere = {"Type": "bind", "Source": "/srv/site"}, {"Global": {}}
    await api.ok("POST", "/services/create", _mounting("old", bind, Mode=everywhere))
    await _become_real(api)
    tasks = {task.node_id: task for task in api.manager.store.view().all(Task)}
    rejected = replace(
        tasks["b"], running_at=0, status=TaskStatus(state=TaskState.REJECTED, missing_path="/srv/site")
    )
    await api.manager.store.update(lambda tx: tx.update(rejected))
    await api.manager.store.update(lambda tx: tx.delete(Task, tasks["c"].id))
    missing, unknown = (await _plan(api, Services=[_mounting("web", bind, Mode=everywhere)]))["Warnings"]
    assert missing.startswith("service web binds /srv/site, which was missing on b when")
    assert "cannot check whether that path exists on c. " in unknown
    for safe in ({"Source": "/proc"}, {"BindOptions": {"CreateMountpoint": True}}):
        assert not (await _plan(api, Services=[_mounting("web", bind | safe, Mode=everywhere)]))["Warnings"]


@pytest.mark.parametrize(
    ("mode", "warned"),
    [
        ({"Replicated": {"Replicas": 1}}, True),
        ({"Replicated": {"Replicas": 2}}, True),
        ({"Global": {}}, False),
    ],
)
async def test_one_local_volume_in_services_on_several_nodes(api: Api, mode: Any, warned: bool) -> None:
    await _nodes(api, "a", "b")
    both = [_mounting(name, {"Type": "volume", "Source": "uploads"}, Mode=mode) for name in ("web", "worker")]
    warnings = (await _plan(api, Services=both))["Warnings"]
    assert any(words.startswith("volume uploads is local") for words in warnings) == warned


async def test_the_same_spec_after_a_rollback_is_no_update(api: Api) -> None:
    await api.node("n1", "one")
    id = await api.service()
    await _become_real(api)

    def rolled_back(tx: Transaction) -> None:
        service = tx.get(Service, id)
        assert service is not None
        tx.update(replace(service, update_status=UpdateStatus(state=UpdateState.ROLLBACK_COMPLETED)))

    await api.manager.store.update(rolled_back)
    answer = await _plan(api, Services=[service_body()])
    assert answer["Sentences"] == ["Service web would stay as it is: 1 task kept."]


async def test_a_running_job_is_not_said_to_stop(cluster: Api) -> None:
    job = service_body("job", Mode={"ReplicatedJob": {"MaxConcurrent": 1}})
    await _deployed(cluster, job)
    (task,) = cluster.manager.store.view().all(Task)
    running = replace(task, id="running", status=TaskStatus(state=TaskState.RUNNING))
    await cluster.manager.store.update(lambda tx: tx.delete(Task, task.id))
    await cluster.put(running)
    answer = await _plan(cluster, Services=[job])
    assert answer["Services"][0]["Stops"] == []
    words = f"Service job is still running, and would run to completion: 1 on {task.node_id}."
    assert answer["Sentences"] == [words]
    (removed,) = (await _plan(cluster, Remove=["job"]))["Services"]
    assert (len(removed["Stops"]), removed["Finishing"]) == (1, [])


async def test_the_label_of_a_new_image_is_no_change_of_its_own(cluster: Api) -> None:
    def body(image: str, **labels: str) -> dict[str, Any]:
        return {**_body(image=image), "Labels": {"com.docker.stack.image": image, **labels}}

    await _deployed(cluster, body("nginx:1"))
    answer = await _plan(cluster, Services=[body("nginx:2")])
    assert "updated: TaskTemplate.ContainerSpec.Image would change." in answer["Sentences"][0]
    answer = await _plan(cluster, Services=[body("nginx:2", team="a")])
    assert "Labels" in answer["Services"][0]["Changes"]


async def test_a_plan_foresees_that_no_node_takes_requests(cluster: Api) -> None:
    spec = NetworkSpec(name="ingress", driver="overlay", ingress=True)
    subnet = Subnet(subnet="10.0.0.0/24", gateway="10.0.0.1")
    await cluster.put(Network(id="ingress", spec=spec, subnets=(subnet,), vni=4096))
    labels = {"shoal.http.host": "shop.example.org", "shoal.http.port": "80"}
    (warning,) = (await _plan(cluster, Services=[{**_body(), "Labels": labels}]))["StackWarnings"]
    assert "`shoal ingress enable`" in warning
