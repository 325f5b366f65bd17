"""With the data guard, no change parts a service from its data unless a person allows it."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.extensions.storage.data import GUARD
from cluster.objects import Node, Task, TaskStatus
from cluster.values.stack_label import ALLOW_EMPTY, STACK
from cluster.volumes.empty_volumes import ALLOW, FLAG, HEADER
from cluster.volumes.image_volumes import MARK
from manager.explain.failover import left_data
from tests.unit.deployments.live import PATH, Json, Live, service

ON, OFF = {GUARD.label: "true"}, {GUARD.label: "false"}
OWN = "{{.Task.Slot}}"


def volume(source: str = "shop_data", target: str = "/d", **options: Any) -> Json:
    return {"Type": "volume", "Source": source, "Target": target, "VolumeOptions": options}


def bind(source: str = "/srv/db", target: str = "/d") -> Json:
    return {"Type": "bind", "Source": source, "Target": target}


def tmpfs(target: str) -> Json:
    return {"Type": "tmpfs", "Target": target}


def db(*mounts: Json, name: str = "db", image: str = "v1", labels: Json = ON, **more: Any) -> Json:
    spec = {"Labels": {STACK: "shop", **labels}, **more.pop("Spec", {})}
    return service(name, image, Container={"Mounts": mounts}, Spec=spec, **more)


def reports(live: Live, **fields: tuple[str, ...]) -> None:
    """Let the nodes report this of every container."""

    def amend(task: Task, status: TaskStatus) -> TaskStatus:
        return replace(status, container=replace(status.container, **fields)) if status.container else status

    live.amend = amend


async def fill(live: Live, *names: str) -> None:
    node = live.view.get(Node, "host1")
    has = replace(node.description, local_volumes=dict.fromkeys(names, 1))
    await live.store.update(lambda tx: tx.update(replace(node, description=has)))


async def update(live: Live, wanted: Json, query: str = "", **headers: str) -> tuple[int, Any]:
    path = f"/services/shop_db/update?version={live.service('db').version}{query}"
    return await live.api("POST", path, wanted["Spec"], **headers)


async def assert_refused(live: Live, wanted: Json, text: str) -> None:
    """A change is refused whichever way it comes, and passes with a warning once it is allowed."""
    plan = await live.api.ok("POST", "/shoal/plan", {"Services": [wanted["Spec"]]})
    assert text in plan["EmptyVolumes"][0]["Message"]
    deployed = await live.api("POST", PATH, {"Services": [wanted], "AsDocker": True})
    for (status, answer), by_docker in ((deployed, False), (await update(live, wanted), True)):
        assert status == 409
        assert text in answer["message"]
        assert (FLAG in answer["message"]) != by_docker
        assert (ALLOW_EMPTY in answer["message"]) == by_docker
    status, answer = await update(live, wanted, **{HEADER: ALLOW})
    assert status == 200
    assert text in str(answer["Warnings"])


NFS = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "device": ":/x", "o": "addr=192.0.2.1"}}}
CHANGES = [
    ([volume()], [volume("shop_new")], "on an empty volume shop_new at /d"),
    ([volume()], [volume(target="/e")], "would mount it at /e"),
    ([volume()], [volume(Subpath="a")], "would mount it at /d (subpath a)"),
    ([volume()], [volume(), tmpfs("/d/in")], "the new mount at /d/in would hide"),
    ([volume()], [tmpfs("/d")], "the new mount at /d does not contain it"),
    ([volume()], [volume("shop_new", "/d/in")], "the new mount at /d/in does not contain it"),
    ([volume()], [bind()], "which the service would no longer mount"),
    ([volume()], [], "which the service would no longer mount"),
    ([bind()], [bind("/srv/new")], "folder /srv/db on host1"),
    ([bind()], [volume()], "its data is in folder /srv/db on host1"),
    ([bind()], [bind(target="/e")], "would mount it at /e"),
    ([bind()], [bind(), volume(target="/d/in")], "that the folder /srv/db has at this path"),
]


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [*CHANGES, ([volume()], [volume("shop_share", **NFS)], "cannot confirm that shop_share has a copy")],
)
async def test_a_change_of_the_data_at_a_path_is_refused(
    live: Live, old: list[Json], new: list[Json], text: str
) -> None:
    await live.deploy(db(*old), Defaults="plain")
    await assert_refused(live, db(*new), text)


@pytest.mark.parametrize(("old", "new", "text"), CHANGES)
async def test_without_the_guard_it_is_a_warning(
    live: Live, old: list[Json], new: list[Json], text: str
) -> None:
    await live.deploy(db(*old, labels={}), Defaults="plain")
    status, answer = await update(live, db(*new, labels={}))
    assert status == 200
    assert text in str(answer["Warnings"])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ([volume()], [volume(target="/d/"), volume("shop_more", "/e")]),
        ([volume(f"shop_data-{OWN}")], [volume("shop_data-1")]),
        ([bind()], [bind("/srv/db/")]),
        ([bind() | {"ReadOnly": True}], [bind("/srv/new") | {"ReadOnly": True}]),
        ([bind("/var/run/docker.sock")], []),
        ([tmpfs("/d")], [volume()]),
    ],
)
async def test_other_changes_pass(live: Live, old: list[Json], new: list[Json]) -> None:
    await live.deploy(db(*old), Defaults="plain")
    assert await update(live, db(*new)) == (200, {"Warnings": None})


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ([volume()], [volume(), tmpfs("/d/in")], "in"),
        ([volume(Subpath="a")], [volume(Subpath="a"), tmpfs("/d/in")], "a/in"),
        ([volume()], [volume("shop_new")], "."),
    ],
)
async def test_nothing_is_lost_where_the_node_finds_nothing(
    live: Live, old: list[Json], new: list[Json], path: str
) -> None:
    await live.deploy(db(*old), Defaults="plain")
    live.api.manager.vacant_paths = {("shop_data", "elsewhere")}
    assert (await update(live, db(*new)))[0] == 409
    live.api.manager.vacant_paths = {("shop_data", path)}
    preview = await live.api.ok("POST", f"{PATH}?dry-run=true&simulate=true", {"Services": [db(*new)]})
    assert preview["EmptyVolumes"] == preview["Outcome"]["EmptyVolumes"] == []
    assert await update(live, db(*new)) == (200, {"Warnings": None})


async def test_every_replica_s_volume_must_have_nothing(live: Live) -> None:
    own = volume(f"shop_data-{OWN}")
    await live.deploy(db(own, replicas=2), Defaults="plain")
    await live.deploy(db(own, replicas=1))
    live.api.manager.vacant_paths = {("shop_data-1", "in")}
    assert (await update(live, db(own, tmpfs("/d/in"))))[0] == 409


async def test_a_volume_that_was_never_used_has_nothing_to_hide(live: Live) -> None:
    unused = volume(Labels={STACK: "shop"})
    await live.deploy(db(unused, replicas=0), Defaults="plain")
    assert await update(live, db(unused, tmpfs("/d/in"))) == (200, {"Warnings": None})


async def test_another_volume_with_older_data_is_refused(live: Live) -> None:
    await fill(live, "shop_restored")
    await live.deploy(db(volume()), Defaults="plain")
    status, answer = await update(live, db(volume("shop_restored")))
    assert status == 409
    assert "older data at /d: volume shop_restored" in answer["message"]


async def test_a_folder_holds_its_service_against_a_constraint(live: Live) -> None:
    await live.deploy(db(bind()), Defaults="plain")
    elsewhere = {"Placement": {"Constraints": ["node.hostname==host2"]}}
    await assert_refused(live, db(bind(), Template=elsewhere), "does not move bind-mounted folders")


async def test_a_folder_that_was_given_up_holds_it_no_more(live: Live) -> None:
    await live.deploy(db(bind()), Defaults="plain")
    await live.deploy(db(), AllowEmptyVolumes=True)
    elsewhere = {"Placement": {"Constraints": ["node.hostname==host2"]}}
    assert await update(live, db(Template=elsewhere)) == (200, {"Warnings": None})


async def test_a_rollback_is_judged_unless_it_is_automatic(live: Live) -> None:
    await live.deploy(db(volume()))
    failed = await live.deploy(db(volume(), volume("shop_more", "/e"), image="crash"))
    assert (failed["Status"], live.images()) == ("rolled-back", {"db": {"v1"}})
    await live.deploy(db(volume(), volume("shop_more", "/e"), image="v2"))
    status, answer = await update(live, db(), "&rollback=previous")
    assert status == 409
    assert "volume shop_more" in answer["message"]


@pytest.mark.parametrize(
    ("new", "text"),
    [
        (db(volume(target="/pg")), "its data is in volume shop_db.pg.1"),
        (db(tmpfs("/pg/wal")), "the new mount at /pg/wal would hide"),
        (db(labels=OFF), f"mounted only because of the label {GUARD.label}"),
    ],
)
async def test_a_volume_that_the_node_has_named_is_data(live: Live, new: Json, text: str) -> None:
    reports(live, image_volumes=("shop_db.pg.1",))
    await live.deploy(db(), Defaults="plain")
    named = db(volume(f"shop_db.pg.{OWN}", "/pg"), labels=OFF)
    assert (await live.api.ok("POST", "/shoal/plan", {"Services": [named["Spec"]]}))["EmptyVolumes"] == []
    await assert_refused(live, new, text)


async def test_tasks_with_such_a_volume_stop_first(live: Live) -> None:
    reports(live, image_volumes=("shop_db.pg.1",))
    await live.deploy(db(port=80))
    running = []
    live.each_tick = lambda: running.append(len(live.images().get("db", ())))
    assert (await live.deploy(db(image="v2", port=80)))["Status"] == "deployed"
    assert max(running) == 1


async def test_anonymous_volumes_keep_a_running_service_from_opting_in(live: Live) -> None:
    reports(live, anonymous_volumes=("/pg",))
    await live.deploy(db(labels={}), Defaults="plain")
    preview = await live.api.ok(
        "POST", f"{PATH}?dry-run=true&simulate=true", {"Services": [db(image="v2", labels={})]}
    )
    assert [each["Name"] for each in preview["Outcome"]["UnreachedVolumes"]] == ["shop_db"]
    await assert_refused(live, db(), "would lose the data in /pg")


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize("by_node", [False, True])
async def test_a_renamed_service_would_lack_the_volumes_with_its_name(
    live: Live, prune: bool, by_node: bool
) -> None:
    def named(name: str, image: str = "v1") -> Json:
        return db(*[volume(f"shop_{name}.pg.{OWN}", "/pg")] * (not by_node), name=name, image=image)

    reports(live, image_volumes=("shop_db.pg.1",) * by_node)
    await live.deploy(named("db"))
    status, answer = await live.api("POST", PATH, {"Services": [named("pg")], "Prune": prune})
    assert status == 409
    assert "volume shop_db.pg.1 on host1" in answer["message"]
    kept = db(volume("shop_db.pg.1", "/pg"), name="pg")
    for services in ([named("db"), named("second")], [named("other", "redis")], [kept]):
        preview = await live.api.ok("POST", f"{PATH}?dry-run=true", {"Services": services, "Prune": True})
        assert preview["EmptyVolumes"] == []


async def test_so_would_one_that_docker_creates_after_its_prune(live: Live) -> None:
    await fill(live, "shop_db.pg.1")
    await live.deploy(db({"Type": "volume", "Source": f"shop_db.pg.{OWN}", "Target": "/pg"}))
    await live.api("DELETE", "/services/shop_db")
    renamed = db({"Type": "volume", "Target": "/pg"}, name="pg")["Spec"]
    status, answer = await live.api("POST", "/services/create", renamed)
    assert status == 409
    assert "without the data of service shop_db" in answer["message"]


@pytest.mark.parametrize(("filled", "defaults", "kept"), [(0, "safe", 0), (1, "safe", 1), (0, "plain", 1)])
async def test_an_image_s_volume_inside_a_mount_is_not_made(
    live: Live, filled: int, defaults: str, kept: int
) -> None:
    await fill(live, *["shop_db.d.data.1"] * filled)
    inner = volume(f"shop_db.d.data.{OWN}", "/d/data", Labels={MARK: "true"})
    release = await live.deploy(db(bind(), inner, labels={}), Defaults=defaults)
    assert len(live.service("db").spec.task_template.mounts) == 1 + kept
    assert ("so the mount of /srv/db at /d does not contain that data" in str(release["Warnings"])) == bool(
        kept
    )


async def test_an_anonymous_one_is_a_problem(live: Live) -> None:
    reports(live, anonymous_volumes=("/d/data", "/d/own", "/cache"))
    await live.deploy(db(volume(), {"Type": "volume", "Target": "/d/own"}, labels={}), Defaults="plain")
    (problem,) = left_data(live.view, live.service("db"))
    assert "keeps /d/data in an anonymous volume that its image declares" in problem.why
