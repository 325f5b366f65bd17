"""A stack's restore is a release, and a deployment from before a cluster's recovery does not go on."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import ShoalError
from cluster.objects import ClusterImage, Deployment, Network, Secret, Service
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import TaskState
from manager.store import View
from tests.unit.deployments.live import PATH, Live, migration, remove, service
from tests.unit.deployments.shop import built
from tests.unit.deployments.stack_data import restore

RECORD = "/shoal/backup/restore/record"
AFTER_MIGRATION = {"DependsOn": "migrate:service_completed_successfully"}


async def hold(live: Live, *names: str) -> None:
    step = RestoreStep(kind=StepKind.STACK, name="shop", services=tuple(f"shop_{name}" for name in names))
    record = Restore(subject="stack shop", backup="b1", run="r", steps=(step,))
    await live.api.ok("POST", RECORD, {"expected": "", "restore": msgspec.to_builtins(record)})


async def let_go(live: Live) -> None:
    await live.api.ok("POST", RECORD, {"expected": "r"})


def specs(view: View) -> dict[str, Any]:
    return {each.spec.name: each.spec for each in view.all(Service)}


async def test_a_backup_from_before_the_opt_in_leaves_the_stack_safe(live: Live) -> None:
    data = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/d"}]}
    await live.deploy(service("db", Container=data), service("dump", Container=data), Defaults="plain")
    backup = live.view
    await live.deploy(service("db", "v2", Container=data), service("dump", Container=data), Defaults="safe")
    labels = live.service("db").spec.labels
    await restore(live, backup)
    assert (await live.ended({"Number": 3}))["Status"] == "deployed"
    assert live.images() == {"db": {"v1"}, "dump": {"v1"}}
    assert live.service("db").spec.labels == labels


@pytest.mark.parametrize("defaults", ["safe", "plain"])
async def test_a_restore_writes_the_backups_specs_while_they_are_held(live: Live, defaults: str) -> None:
    await live.deploy(migration(), service("web", port=80, **AFTER_MIGRATION), Defaults=defaults)
    backup = live.view
    web = service("web", "v2", port=80, **AFTER_MIGRATION)
    await live.deploy(migration("v2"), web, service("added"), Defaults=defaults)
    await hold(live, "migrate", "web", "added")

    assert await restore(live, backup) == ["updated service shop_migrate", "updated service shop_web"]
    assert specs(live.view) == specs(backup) | {"shop_added": live.service("added").spec}
    await live.clock.advance(3600 * 10**9)
    await live.run(1)
    release = await live.api.ok("GET", f"{PATH}/3")
    assert (release["Status"], release["Subject"]) == ("running", "restored from backup b1")
    assert (release["RollsBack"], live.images()) == (False, {})
    assert "shoal restore status" in release["Steps"][-1]["Message"]

    await let_go(live)
    assert (await live.ended(release))["Status"] == "deployed"
    assert live.images() == {"web": {"v1"}, "added": {"v1"}}
    assert live.starts["migrate", "v1"] == 2


@pytest.mark.parametrize("network", ["host", "bridge", "none"])
async def test_a_service_on_a_predefined_network_is_restored(live: Live, network: str) -> None:
    attached = {"Networks": [{"Target": network}]}
    await live.deploy(service("web", Template=attached))
    backup = live.view
    await live.deploy(service("web", "v2", Template=attached))
    await restore(live, backup)
    assert (await live.ended({"Number": 3}))["Status"] == "deployed"
    assert specs(live.view) == specs(backup)


async def test_a_removed_stack_comes_back_with_new_ids_and_its_own_texts(live: Live) -> None:
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
    web = service(
        "web",
        Container={"Secrets": [{"SecretName": "shop_key", "File": file}]},
        Template={"Networks": [{"Target": "shop_net"}]},
    )
    objects = {"Networks": [{"Name": "shop_net"}], "Secrets": [{"Name": "shop_key", "Data": "b25l"}]}
    await live.deploy(web, **objects)
    web["Spec"]["Labels"] = {"note": (old_id := live.view.by_name(Network, "shop_net").id)}
    await live.deploy(web, **objects)
    backup = live.view
    await live.api.ok("DELETE", "/services/shop_web")
    await live.run(5)
    for path in ("/networks/shop_net", "/secrets/shop_key"):
        await live.api.ok("DELETE", path)

    lines = await restore(live, backup)

    assert lines == ["created network shop_net", "created secret shop_key", "created service shop_web"]
    spec = live.service("web").spec
    assert spec.task_template.networks[0].target == live.view.by_name(Network, "shop_net").id != old_id
    assert spec.task_template.container_spec.secrets[0].secret_id == live.view.by_name(Secret, "shop_key").id
    assert spec.labels == specs(backup)["shop_web"].labels
    assert live.view.count(Deployment) == 3


@pytest.mark.parametrize(("volumes", "anew"), [(True, False), (True, True), (False, False)])
async def test_a_restore_tells_of_the_releases_that_are_lost(live: Live, volumes: bool, anew: bool) -> None:
    await live.deploy(service("web"))
    await live.deploy(service("web", "v2"))
    backup = live.view
    await remove(live, Volumes=volumes)
    await live.run(2)
    if anew:
        await live.deploy(service("web", "v3"))

    _, *warnings = await restore(live, backup)

    listed = await live.api.ok("GET", PATH)
    number = 1 + anew if volumes else 3
    assert (len(listed["Releases"]), listed["RollbackTo"]) == (number, int(anew))
    warning = (
        "warning: the release history of stack shop is not restored, so `shoal rollback` "
        f"can't return to releases from before the backup. This restore is release {number}"
    )
    assert warnings == [warning] * volumes


async def test_a_restore_takes_the_place_of_a_deployment_and_gives_way_to_the_next(live: Live) -> None:
    await live.deploy(migration(), service("web", **AFTER_MIGRATION))
    backup = live.view
    await live.post(service("web", "slow", port=80))
    await live.run(1)
    await restore(live, backup)
    assert live.starts["migrate", "v1"] == 1, "a job that is as it was does not run again"
    await live.deploy(service("web", "v3"))
    statuses = [each["Status"] for each in (await live.api.ok("GET", PATH))["Releases"]]
    assert (statuses[0], statuses[2], live.images()) == ("deployed", "superseded", {"web": {"v3"}})


async def test_a_restore_that_is_refused_says_why_and_changes_no_service(live: Live) -> None:
    await live.deploy(service("web", port=80), service("worker"))
    backup = live.view
    await live.deploy(service("web", port=81), service("worker", "v2"))
    await live.api.service("other", EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 80}]})
    before = specs(live.view)
    with pytest.raises(ShoalError, match=r"service shop_web: .*80"):
        await restore(live, backup)
    assert specs(live.view) == before


async def test_a_restore_waits_for_no_image(live: Live) -> None:
    await live.deploy(service("web", "missing"))
    backup = live.view
    await live.deploy(service("web"))
    await hold(live, "web")
    assert await restore(live, backup) == ["updated service shop_web"]


async def test_only_an_admin_posts_a_restore(live: Live) -> None:
    ann = {"X-Shoal-Caller": '{"name": "ann", "role": 2, "stacks": ["shop"]}'}
    status, _ = await live.api("POST", PATH, {"Services": [service("web")], "Backup": "b1"}, **ann)
    assert status == 403


async def test_no_deployment_is_timed_out_while_a_restore_holds_its_service(live: Live) -> None:
    await live.deploy(service("web", port=80))
    await hold(live, "web")
    release = await live.post(service("web", "v2", port=80), Timeout=20)
    await live.run(30)
    await let_go(live)
    assert ((await live.ended(release))["Status"], live.images()) == ("deployed", {"web": {"v2"}})


async def test_a_deployment_from_before_a_recovery_runs_no_migration(live: Live) -> None:
    await live.deploy(migration(), service("web", **AFTER_MIGRATION))
    await live.depose()
    release = await live.post(migration("v2"), service("web", "v2", **AFTER_MIGRATION))
    live.generation = 1
    await live.store.update(lambda tx: tx.update(replace(tx.cluster(), generation=1)))
    await live.elect()
    ended = await live.ended(release)
    assert ended["Status"] == "failed"
    assert "used to recover the cluster" in ended["Message"]
    assert (live.starts["migrate", "v2"], live.images()) == (0, {"web": {"v1"}})
    assert (await live.deploy(migration("v2"), service("web", "v2", **AFTER_MIGRATION)))[
        "Status"
    ] == "deployed"


async def test_no_replica_of_the_later_version_starts_on_restored_data(live: Live) -> None:
    await live.deploy(service("db", replicas=3))
    backup = live.view
    await live.deploy(service("db", "v2", replicas=3))
    await hold(live, "db")
    await live.run(2)
    await restore(live, backup)
    await let_go(live)
    assert (await live.ended({"Number": 3}))["Status"] == "deployed"
    assert (live.images(), live.starts["db", "v2"]) == ({"db": {"v1"}}, 3)


@pytest.mark.parametrize("restart", ["any", "none"])
async def test_a_restore_starts_a_service_whose_way_back_has_failed(live: Live, restart: str) -> None:
    policy = {"RestartPolicy": {"Condition": restart}}
    await live.deploy(service("db", Template=policy))
    backup, usual = live.view, live.amend
    live.amend = lambda task, status: (
        replace(status, state=TaskState.FAILED)
        if status.state is TaskState.RUNNING and task.created_version > backup.index
        else status
    )
    assert (await live.deploy(service("db", "v2", Template=policy)))["Status"] == "failed"
    await hold(live, "db")
    live.amend = usual
    await restore(live, backup)
    await let_go(live)
    assert (await live.ended({"Number": 3}))["Status"] == "deployed"
    assert live.images() == {"db": {"v1"}}


async def test_a_rollback_to_an_image_that_no_node_has(live: Live) -> None:
    old, new = await built(live, 1), await built(live, 2)
    await live.deploy(service("web", old), Commit="abc1234")
    await live.deploy(service("web", new))

    async def copies_on(node_id: str) -> None:
        await live.store.update(lambda tx: tx.update(replace(tx.get(ClusterImage, old), copies={node_id: 1})))

    await copies_on("a former node")
    assert [each["WithoutImage"] for each in (await live.api.ok("GET", PATH))["Releases"]] == [
        [],
        ["shop_web"],
    ]
    status, refusal = await live.api("POST", "/shoal/stacks/shop/rollback", {})
    assert status == 400
    assert "`shoal deploy` with the files of release 1 (commit abc1234)" in refusal["message"]
    await copies_on("host1")  # as the build does
    assert (await live.deploy(service("web", old)))["Status"] == "deployed"


@pytest.mark.parametrize(("since", "after"), [("removed", 600), ("prolonged", 900), ("made permanent", None)])
async def test_a_restored_preview_has_its_commit_and_expires(
    live: Live, since: str, after: int | None
) -> None:
    await live.deploy(service("web"), Commit="abc1234", Expires={"After": 600, "Volumes": True})
    backup = live.view
    if since == "removed":
        await remove(live, Volumes=True)
    else:
        await live.deploy(service("web", "v2"), Commit="def5678", Expires=after and {"After": after})
    await restore(live, backup)
    listed = await live.api.ok("GET", PATH)
    assert listed["Releases"][0]["Commit"] == "abc1234"
    assert (listed["Expiry"] or {}).get("After") == after
