"""A webhook hears once of a problem's beginning and once of its end, whoever leads."""

import asyncio
from base64 import b64encode
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer, TestServer
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import Node, NodeStatus, Service, Task, TaskStatus
from cluster.objects.backup import BackupRun, Backups
from cluster.objects.formats import NEWEST_FORMAT
from cluster.objects.notifications import Told
from cluster.objects.task import RestartHistory
from cluster.protocol.messages import LogChunk
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from manager.controller.board import Board
from manager.dispatcher.queries.observed import Observed
from manager.health import ManagerHealth, judge
from manager.notifications.notifier import Notifier
from manager.notifications.quorum import QuorumNotifier
from manager.notifications.telling import SHARE
from manager.raft import RaftStatus

PATH = "/shoal/notifications"


async def no_logs(request):
    for chunk in ():
        yield chunk


async def test_a_flapping_node_is_told_of_ever_less_across_leaders_and_failed_deliveries(api):
    heard, statuses, time, store = [], [500], [SECOND], api.manager.store
    clock = SimpleNamespace(now=lambda: time[0], monotonic=lambda: time[0])

    async def hook(request):
        said = await request.json()
        if statuses:
            return web.Response(status=statuses.pop())
        heard.extend(kind for kind in ("began", "ended") for each in said[kind] if each["key"] == "node/n")
        return web.Response()

    async def new_leader_sees(state, seconds):
        status = NodeStatus(state=state)
        await store.update_retrying(lambda tx: tx.update(replace(tx.get(Node, "n"), status=status)))
        notifier = Notifier(store, clock, SimpleNamespace(observed=Observed, logs=no_logs), Board())
        for _ in range(seconds // 5):
            await notifier.look()
            time[0] += 5 * SECOND

    app = web.Application()
    app.router.add_post("/hush", hook)
    await store.update_retrying(lambda tx: tx.update(replace(tx.cluster(), format=int(NEWEST_FORMAT))))
    await store.update_retrying(lambda tx: tx.create(Node(id="n")))
    assert (await api("POST", PATH, {"Name": "ops", "URL": "nowhere"}))[0] == 400
    async with TestServer(app) as server:
        await api.ok("POST", PATH, {"Name": "ops", "URL": str(server.make_url("/hush"))})
        for state in (NodeState.DOWN, *(NodeState.DOWN, NodeState.READY) * 8):
            await new_leader_sees(state, 60)
        assert heard == ["began", "ended"] * 3 + ["began"]
        await new_leader_sees(NodeState.READY, 70)
        assert heard == ["began", "ended"] * 4
        for path in (PATH, "/shoal/audit", "/swarm"):
            assert "hush" not in str(await api.ok("GET", path))
        await api.ok("DELETE", f"{PATH}/ops")
    assert await api.ok("GET", PATH) == []


@pytest.fixture
async def told(api):
    """Two webhooks, `a` and `b`, and a notifier whose time the test moves."""
    store, time = api.manager.store, [api.manager.clock.now()]
    clock = SimpleNamespace(now=lambda: time[0], monotonic=lambda: time[0])
    notifier = Notifier(store, clock, SimpleNamespace(observed=Observed, logs=no_logs), api.manager.board)
    heard, broken, texts = {"a": [], "b": []}, set(), []

    async def hook(request):
        name, said = request.match_info["name"], await request.json()
        if name in broken:
            return web.Response(status=500, headers={"Retry-After": "3000"} if "for long" in broken else {})
        heard[name] += [f"{kind} {e['key']}" for kind in ("began", "worse", "ended") for e in said[kind]]
        texts.append(said["text"])
        if not all(each["advice"] for each in said["began"] + said["worse"]):
            heard[name].append("no advice")
        return web.Response()

    async def after(seconds, look=notifier.look):
        """Let time pass, and return what each channel heard meanwhile."""
        heard.update(a=[], b=[])
        for _ in range(seconds // 5):
            await look()
            time[0] += 5 * SECOND
        return heard["a"], heard["b"]

    app = web.Application()
    app.router.add_post("/{name}", hook)
    await store.update_retrying(lambda tx: tx.update(replace(tx.cluster(), format=int(NEWEST_FORMAT))))
    async with TestServer(app) as server:
        for name in heard:
            await api.ok("POST", PATH, {"Name": name, "URL": str(server.make_url(f"/{name}"))})
        await after(60)
        yield SimpleNamespace(
            after=after,
            broken=broken,
            notifier=notifier,
            clock=clock,
            store=store,
            texts=texts,
            url=server.make_url,
        )


async def test_a_leader_with_a_full_disk_says_so_once_and_records_that_later(told, monkeypatch):
    async def refuse(write):
        raise Unavailable("the disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(told.store, "update_retrying", refuse)
        heard = await told.after(120, lambda: told.notifier.look("the disk is full"))
    assert heard == (["began no-writes"],) * 2
    assert await told.after(5) == ([], [])
    assert "no-writes" in [each.key for each in told.store.view().cluster().channels[0].told]
    assert await told.after(60) == (["ended no-writes"],) * 2


async def test_a_failing_channel_is_told_of_on_the_others_until_a_test_gets_through(api, told):
    told.broken.add("a")
    heard = await told.after(90, lambda: told.notifier.look("full"))
    assert heard == ([], ["began no-writes", "began channel/a"])
    assert await told.after(60) == ([], ["ended no-writes"])
    status, said = await api("POST", f"{PATH}/a/test")
    assert status == 409
    assert "HTTP status 500" in str(said)
    assert (await api("POST", f"{PATH}/c/test"))[0] == 404
    told.broken.clear()
    await api.ok("POST", f"{PATH}/a/test")
    assert await told.after(60) == ([], ["ended channel/a"])


@pytest.mark.parametrize(
    ("status", "restarts", "at_once"),
    [
        (TaskStatus(state=TaskState.PREPARING), 0, False),
        (TaskStatus(state=TaskState.STARTING), 0, False),
        (TaskStatus(state=TaskState.RUNNING, ready=False), 0, False),
        (TaskStatus(state=TaskState.RUNNING, healthy=False), 0, True),
        (TaskStatus(state=TaskState.PENDING, error="no suitable node"), 0, True),
        (TaskStatus(state=TaskState.STARTING), 2, True),
    ],
)
async def test_a_task_has_minutes_to_start_unless_it_fails(api, told, status, restarts, at_once):
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web"}}}
    id = (await api.ok("POST", "/services/create", spec))["ID"]
    task = Task(id="t", service_id=id, slot=1, node_id="n", status=status, desired_state=TaskState.RUNNING)

    def write(tx):
        tx.create(Node(id="n", status=NodeStatus(state=NodeState.READY)))
        tx.create(replace(task, restarts=RestartHistory(count=restarts)))

    await told.store.update_retrying(write)
    began = [f"began service/{id}"]
    assert (await told.after(200))[0] == (began if at_once else [])
    assert (await told.after(200))[0] == ([] if at_once else began)


async def test_an_outage_is_told_after_a_small_fault_but_not_each_time_it_flaps(api, told):
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web"}}}
    id = (await api.ok("POST", "/services/create", spec | {"Mode": {"Replicated": {"Replicas": 3}}}))["ID"]

    def create(tx):
        tx.create(Node(id="n", status=NodeStatus(state=NodeState.READY)))
        for slot in (1, 2, 3):
            tx.create(
                Task(id=f"t{slot}", service_id=id, slot=slot, node_id="n", desired_state=TaskState.RUNNING)
            )

    async def running(count, seconds, look=told.notifier.look):
        def write(tx):
            for slot in (1, 2, 3):
                status = TaskStatus(state=TaskState.RUNNING, healthy=slot <= count)
                tx.update(replace(tx.get(Task, f"t{slot}"), status=status))

        await told.store.update_retrying(write)
        return [each.removesuffix(f" service/{id}") for each in (await told.after(seconds, look))[0]]

    await told.store.update_retrying(create)
    assert await running(2, 30) == ["began"]
    assert await running(0, 10) + await running(2, 30) == []
    assert await running(0, 30) == ["worse"]
    assert "\nWorse: Service web: 0 of 3 running." in told.texts[-1]
    again = [await running(2, 60) + await running(0, 60) for _ in range(8)]
    assert again == [["worse"]] * 4 + [[]] * 4
    successor = Notifier(told.store, told.clock, SimpleNamespace(observed=Observed, logs=no_logs), Board())
    assert await running(0, 60, successor.look) == []
    assert await running(2, 660, successor.look) == []
    assert await running(0, 30, successor.look) == ["worse"]
    assert await running(3, 200, successor.look) == ["ended"]


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("/a%2fb/%7E/../c?sp=%2Ftriggers%2Frun&sig=a%2Bb%3d+%3A&x=[1]", None),
        ("/a b/ü?q=é#part", "/a%20b/%C3%BC?q=%C3%A9"),
        ("?sig=%2F", "/?sig=%2F"),
    ],
)
async def test_a_url_is_sent_as_typed(api, typed, sent):
    heard = []

    async def hook(request):
        heard.append((request.raw_path, request.headers["Authorization"]))
        return web.Response()

    await api.manager.store.update_retrying(
        lambda tx: tx.update(replace(tx.cluster(), format=int(NEWEST_FORMAT)))
    )
    async with RawTestServer(hook) as server:
        await api.ok(
            "POST", PATH, {"Name": "ops", "URL": f"http://ann:p%40ss@127.0.0.1:{server.port}{typed}"}
        )
        await api.ok("POST", f"{PATH}/ops/test")
    assert heard == [(sent or typed, f"Basic {b64encode(b'ann:p@ss').decode()}")]


async def test_one_of_two_surviving_managers_tells_of_a_lost_quorum_and_its_return(told):
    members = {id: f"{id}:2377" for id in "vwxyz"}
    found = [
        ManagerHealth(id=id, address=id, role="follower" if id in "wy" else "unreachable") for id in members
    ]

    async def health():
        return judge("w", members, found, 0)

    survivors = [QuorumNotifier(id, told.clock, health) for id in "wy"]

    async def look(has_leader):
        for each in survivors:
            await each.look(told.store.view().cluster(), has_leader=has_leader)

    assert await told.after(10, lambda: look(False)) == ([], [])
    assert await told.after(60, lambda: look(True)) == ([], [])
    assert await told.after(120, lambda: look(False)) == (["began quorum"],) * 2
    assert await told.after(120, lambda: look(True)) == (["ended quorum"],) * 2


@pytest.mark.parametrize("asked", [False, True])
async def test_what_tasks_print_leaves_the_cluster_only_where_a_channel_asks(api, told, asked):
    await api.ok("DELETE", f"{PATH}/b")
    await api.ok("POST", PATH, {"Name": "a", "URL": str(told.url("/a")), "IncludeOutput": asked})
    errors = {"crash": ("task: non-zero exit (1)", "")}
    errors["hook"] = ("a hook ended with exit code 3", '`x SECRET-argument` wrote "SECRET-hook"')
    dump = BackupRun(warnings=("dump of db: its command exited with code 1",), quotes=("SECRET-dump",))
    ids, dump = {name: await api.service(name) for name in errors}, replace(dump, ended_at=told.clock.now())

    def fail(tx):
        tx.create(Node(id="n", status=NodeStatus(state=NodeState.READY)))
        tx.update(replace(tx.cluster(), backups=Backups(since=told.clock.now(), last_backup=dump)))
        for name, (error, quote) in errors.items():
            status = TaskStatus(state=TaskState.FAILED, error=error, quote=quote)
            wanted = {"service_id": ids[name], "slot": 1, "node_id": "n", "desired_state": TaskState.RUNNING}
            wanted["spec"] = tx.get(Service, ids[name]).spec.task_template
            tx.create(Task(id=name, status=status, **wanted | {"desired_state": TaskState.SHUTDOWN}))
            tx.create(Task(id=f"{name}-again", restarts=RestartHistory(count=3, streak=3), **wanted))

    async def logs(request):
        yield LogChunk(request=0, task_id="crash", timestamp=0, stream=2, data=b"SECRET-log\n")

    await told.store.update_retrying(fail)
    notifier = Notifier(told.store, told.clock, SimpleNamespace(observed=Observed, logs=logs), Board())
    await told.after(60, notifier.look)
    for name in errors:
        await api.ok("DELETE", f"/services/{name}")
    await told.store.update_retrying(lambda tx: tx.update(replace(tx.cluster(), backups=None)))
    await told.after(60, notifier.look)
    text = "".join(told.texts)
    assert all(cause in text for cause in ("non-zero exit (1)", "exit code 3", "exited with code 1"))
    assert [f"SECRET-{each}" in text for each in ("log", "hook", "argument", "dump")] == [asked] * 4
    assert "Resolved: Service crash was removed." in text


async def test_frequent_elections_are_told_although_no_term_lasts_for_long(told):
    board, observed = Board(), Observed(raft=RaftStatus("m1", elections=9))
    agents = SimpleNamespace(observed=lambda: observed, logs=no_logs)
    heard = []
    for _ in range(4):
        heard += (await told.after(5, Notifier(told.store, told.clock, agents, board).look))[0]
    assert heard == ["began elections"]


async def failing(api, told, stack, names, **status):
    """Give each of these new services a task with this status, or one that no node takes."""
    status = TaskStatus(**status or {"state": TaskState.PENDING, "error": "no suitable node"})
    ids = [await api.service(name, Labels={"com.docker.stack.namespace": stack}) for name in names]
    for id in ids:
        spec, node_id = told.store.view().get(Service, id).spec, "n" * (status.state > TaskState.PENDING)
        task = Task(id=f"t{id}", service_id=id, service_name=spec.name, slot=1, node_id=node_id)
        task = replace(task, spec=spec.task_template, service_labels=spec.labels)
        await api.put(replace(task, status=status, desired_state=TaskState.RUNNING))
    return ids


async def change(told, kind, id, **fields):
    await told.store.update_retrying(lambda tx: tx.update(replace(tx.get(kind, id), **fields)))


async def next_task(told, service_id, status):
    (old,) = told.store.view().tasks_of_service(service_id)

    def write(tx):
        tx.delete(Task, old.id)
        tx.create(replace(old, id=f"{old.id}x", status=status))

    await told.store.update_retrying(write)


async def test_a_flood_of_one_stack_holds_up_neither_a_lost_node_nor_another_crash(api, told):
    await api.node("n", "host1")
    await api.node("lost", "host2")
    await failing(api, told, "ann", [f"ann_{number}" for number in range(500)])
    await told.after(15)
    (crash,) = await failing(api, told, "b", ["b_web"], state=TaskState.FAILED, error="no database")
    (own,) = await failing(api, told, "ann", ["ann_web"], state=TaskState.FAILED, error="no database")
    await change(told, Node, "lost", status=NodeStatus(state=NodeState.DOWN))
    heard = (await told.after(15))[0]
    assert {"began node/lost", f"began service/{crash}", f"began service/{own}"} <= set(heard)
    assert "Service b_web: 0 of 1 running. Task b_web.1: it failed: no database" in "".join(told.texts)
    assert len(heard + (await told.after(120))[0]) == 3 + SHARE + 1
    assert "450 more services of stack ann have the problem service-unplaced" in "".join(told.texts)

    await failing(api, told, "ann", ["ann_late"])
    assert (await told.after(30))[0] == ["worse more/service-unplaced/ann"]
    assert "service-unplaced: ann_late, " in told.texts[-1]


async def test_a_new_cause_is_a_new_message_and_an_end_says_how_it_ended(api, told):
    await api.node("n", "host1")
    (id,) = await failing(api, told, "shop", ["web"], state=TaskState.FAILED, error="no database")
    assert (await told.after(120))[0] == [f"began service/{id}"]
    await next_task(told, id, TaskStatus(state=TaskState.FAILED, reason="out-of-memory"))
    assert (await told.after(120))[0] == [f"worse service/{id}"]
    assert "--limit-memory" in told.texts[-1]
    await next_task(told, id, TaskStatus(state=TaskState.RUNNING))
    assert (await told.after(20))[0] == [f"ended service/{id}"]
    assert (
        "Resolved: Service web runs again: 1 of 1 running. The problem service-out-of-memory lasted "
        in told.texts[-1]
    )


async def test_four_outages_in_a_row_are_each_told(api, told):
    await api.node("n", "host1")
    (id,) = await failing(api, told, "shop", ["db"], state=TaskState.RUNNING)
    heard = []
    for state in (TaskState.FAILED, TaskState.RUNNING) * 4:
        await next_task(told, id, TaskStatus(state=state))
        heard += (await told.after(40))[0]
    assert heard == [f"began service/{id}", f"ended service/{id}"] * 4


async def test_a_channel_that_hangs_holds_up_no_other(api, told):
    released, asked = asyncio.Event(), asyncio.Event()

    async def hang(request):
        asked.set()
        await released.wait()
        return web.Response()

    async with RawTestServer(hang) as server:
        await api.ok("POST", PATH, {"Name": "a", "URL": str(server.make_url("/"))})
        await told.after(20, lambda: told.notifier.look("full", wait=False))
        while not told.texts or not asked.is_set():
            await told.notifier.look("full", wait=False)
            await asyncio.sleep(0.01)
        assert not told.store.view().cluster().channels[-1].told
        await told.notifier.close()
        released.set()


async def test_what_an_earlier_release_has_told_is_not_repeated_and_ends(api, told):
    await api.node("lost", "host2", status=NodeStatus(state=NodeState.DOWN))
    stored = (Told(key="node/lost", text="Node host2 is down."), Told(key="disk/gone", text="It is full."))
    cluster = told.store.view().cluster()
    await change(told, type(cluster), cluster.id, channels=(replace(cluster.channels[0], told=stored),))
    successor = Notifier(told.store, told.clock, SimpleNamespace(observed=Observed, logs=no_logs), Board())
    assert (await told.after(120, successor.look))[0] == ["ended disk/gone"]
    assert "Resolved: This has ended: It is full." in told.texts[-1]
    await change(told, Node, "lost", status=NodeStatus(state=NodeState.READY))
    assert (await told.after(20, successor.look))[0] == ["ended node/lost"]
    assert "Resolved: Node host2 is back." in told.texts[-1]


async def test_a_lost_node_gets_worse_only_by_an_outage_that_comes_long_after(api, told):
    await api.node("n", "host1", status=NodeStatus(state=NodeState.DOWN))
    assert (await told.after(20))[0] == ["began node/n"]
    await failing(api, told, "shop", ["soon"], state=TaskState.RUNNING)
    assert (await told.after(300))[0] == []
    await failing(api, told, "shop", ["late"], state=TaskState.RUNNING)
    assert (await told.after(300))[0] == ["worse node/n"]
    assert "Effect: Service late: 0 of 1 running." in told.texts[-1]


async def test_a_long_wait_is_a_problem_until_a_test_gets_through(api, told):
    await api.node("n", "host1", status=NodeStatus(state=NodeState.DOWN))
    told.broken.update(("a", "for long"))
    assert await told.after(60) == ([], ["began node/n", "began channel/a"])
    assert "the server asks to wait for 50 min" in (await api.ok("GET", PATH))[0]["Error"]
    told.broken.clear()
    await api.ok("POST", f"{PATH}/a/test")
    assert await told.after(30) == (["began node/n"], ["ended channel/a"])


async def test_an_end_is_the_same_however_late_it_arrives(api, told):
    await api.node("n", "host1", status=NodeStatus(state=NodeState.DOWN))
    await told.after(60)
    told.broken.add("a")
    await change(told, Node, "n", status=NodeStatus(state=NodeState.READY))
    await told.after(40)
    told.broken.clear()
    await told.after(20)
    ends = [each.splitlines()[-1] for each in told.texts if "is back" in each]
    assert ends == ["Resolved: Node host1 is back. The problem node-down lasted 60 s."] * 2


async def test_a_failing_channel_that_is_removed_is_not_called_repaired(api, told):
    told.broken.add("a")
    await told.after(90, lambda: told.notifier.look("full"))
    await api.ok("DELETE", f"{PATH}/a")
    await told.after(30)
    assert "Resolved: Notification channel a was removed." in told.texts[-1]
