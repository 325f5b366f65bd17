"""A changed network, volume or secret is applied and can be undone, or is refused with advice."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import Network, Node, Secret, Task, Volume
from cluster.spec.payload import is_template
from cluster.values.stack_label import AS_MOUNTED, STACK
from tests.unit.deployments.live import PATH, Json, Live, migration, service
from tests.unit.deployments.shop import AFTER, preview, secret, with_secret

ON = {"Networks": [{"Target": "shop_default"}], "RestartPolicy": {"Condition": "none"}}
FIXED = {"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
OWN = {"Labels": {STACK: "shop"}}


def net(**settings: Any) -> Json:
    return {"Networks": [{"Name": "shop_default", **settings}]}


def shop(web: str = "v1", job: str = "v1") -> list[Json]:
    migrate = migration(job, DependsOn="db:service_healthy")
    migrate["Spec"]["TaskTemplate"] |= ON
    needs = {"Labels": {"shoal.depends-on": f"db:service_healthy,{AFTER}"}}
    return [
        service("db", "pg", Template=ON),
        migrate,
        service("web", web, port=80, replicas=4, Template=ON, Spec=needs),
    ]


def network(live: Live) -> Network:
    (only,) = (each for each in live.view.all(Network) if each.spec.name.startswith("shop"))
    return only


def running(live: Live) -> list[Task]:
    return [task for task in live.view.all(Task) if task.running]


def assert_all_on_it(live: Live) -> None:
    assert len(running(live)) == 5
    assert all(network(live).id in [each.network_id for each in task.networks] for task in running(live))


@pytest.mark.parametrize("subnet", [{}, FIXED])
async def test_a_network_is_made_anew_and_a_rollback_takes_that_back(live: Live, subnet: Json) -> None:
    await live.deploy(*shop(), **net(**subnet))
    ids, first = {name: live.service(name).id for name in ("db", "web")}, network(live)
    plan = await preview(live, *shop(), **net(Internal=True, **subnet))
    assert plan["Lines"] == [
        "! network shop_default (is recreated: its services stop together, causing a short outage)",
        "    internal: true",
    ]
    assert plan["Warnings"][0].endswith("stop together and start again: shop_db, shop_web")

    def never_apart() -> None:
        assert len({task.spec.networks[0].target for task in running(live)}) <= 1

    live.each_tick = never_apart
    assert (await live.deploy(*shop(), **net(Internal=True, **subnet)))["Status"] == "deployed"
    assert (network(live).spec.internal, live.starts["migrate", "v1"]) == (True, 1)
    assert_all_on_it(live)
    assert min(running(live), key=lambda task: task.running_at).service_name == "shop_db"
    assert len({task.running_at for task in running(live)}) == 2
    assert (await live.post(*shop(), **net(Internal=True, **subnet)))["Unchanged"]

    assert (await live.roll_back())["Status"] == "deployed"
    assert (network(live).spec, live.starts["migrate", "v1"]) == (first.spec, 1)
    assert ids == {name: live.service(name).id for name in ids}
    assert_all_on_it(live)


@pytest.mark.parametrize(("web", "job"), [("crash", "v1"), ("v2", "crash"), ("crash", "v2")])
async def test_a_failure_brings_the_old_network_back(live: Live, web: str, job: str) -> None:
    await live.deploy(*shop(), **net(**FIXED))
    release = await live.deploy(*shop(web, job), **net(Internal=True, **FIXED))
    status = "failed" if job == "crash" else "rolled-back"
    assert (release["Status"], network(live).spec.internal) == (status, False)
    assert live.images() == {"db": {"pg"}, "web": {"v1"}}
    assert_all_on_it(live)
    release = await live.deploy(*shop("v3", "v3"), **net(Internal=True, **FIXED))
    assert (release["Status"], live.images()["web"]) == ("deployed", {"v3"})
    assert_all_on_it(live)


@pytest.mark.parametrize("ticks", [0, 1, 3])
async def test_a_cancelled_remake_goes_back_under_another_leader(live: Live, ticks: int) -> None:
    await live.deploy(*shop(), **net(**FIXED))
    release = await live.post(*shop("v2"), **net(Internal=True, **FIXED))
    while not network(live).spec.internal:
        await live.run(0)
    for _ in range(ticks):
        await live.run(0)
    await live.api.ok("POST", f"{PATH}/{release['Number']}/cancel")
    await live.elect()
    assert ((await live.ended(release))["Status"], network(live).spec.internal) == ("cancelled", False)
    assert live.images() == {"db": {"pg"}, "web": {"v1"}}
    assert_all_on_it(live)


async def test_the_services_that_a_deployment_leaves_out_move_too(live: Live) -> None:
    await live.deploy(*shop(), **net())
    assert (await live.deploy(shop()[0], **net(Internal=True), Partial=True))["Status"] == "deployed"
    await live.run(10)
    assert_all_on_it(live)
    plan = await preview(live, *shop(), **net(Internal=True))
    assert (plan["Lines"], plan["Warnings"]) == ([], [])
    await live.deploy(*shop("v2"), **net())
    assert ((await live.roll_back())["Status"], network(live).spec.internal) == ("deployed", True)
    assert_all_on_it(live)


async def test_a_failed_migration_runs_again_on_the_new_network(live: Live) -> None:
    await live.deploy(*shop(job="crash"), **net(Internal=True))
    await live.deploy(*shop(job="crash"), **net())
    assert live.starts["migrate", "crash"] == 2


async def test_labels_change_in_place_and_other_spellings_change_nothing(live: Live) -> None:
    vni = {"com.docker.network.driver.overlay.vxlanid_list": "5000", "encrypted": "false"}
    spelt = {"Driver": "overlay", "Scope": "swarm", "EnableIPv4": True, "Options": vni, **OWN}
    pools = {"Driver": "default", "Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.1"}]}
    await live.api.ok("POST", "/networks/create", {"Name": "shop_default", "IPAM": pools, **spelt})
    await live.deploy(*shop(), **net())
    before, tasks = network(live), running(live)
    assert before.vni == 5000
    assert (await preview(live, *shop(), **net(**FIXED)))["Lines"] == []
    await live.deploy(*shop(), **net(Labels={"a": "b"}, Attachable=True))
    assert (network(live).id, network(live).spec.labels["a"], running(live)) == (before.id, "b", tasks)
    await live.deploy(*shop("crash"), **net(Labels={"a": "c"}))
    assert (network(live).spec.labels["a"], network(live).spec.attachable) == ("b", True)


async def test_a_network_of_others_is_not_made_anew(live: Live) -> None:
    await live.api.ok("POST", "/networks/create", {"Name": "proxy", "Labels": {"a": "b"}})
    assert (await preview(live, Networks=[{"Name": "proxy"}]))["Refusals"] == []
    (refusal,) = (await preview(live, Networks=[{"Name": "proxy", "Internal": True}]))["Refusals"]
    assert (
        "(internal), and this stack is not allowed to change it. To use it unchanged, replace its settings "
        "under `networks` with `{external: true"
    ) in refusal["Message"]
    await live.deploy(*shop(), **net())
    await live.api.ok("POST", "/services/create", service("x", Template=ON, Spec={"Name": "other"})["Spec"])
    (refusal,) = (await preview(live, *shop(), **net(Internal=True)))["Refusals"]
    assert "but services outside this stack use it. Disconnect them first" in refusal["Message"]
    plan = await live.api.ok("POST", "/shoal/plan", net(Internal=True))
    assert plan["Warnings"][0].startswith(
        "network shop_default already exists with different settings (Internal)"
    )


def with_volume(device: str = "", **labels: str) -> Json:
    driver = {"DriverConfig": {"Options": {"type": "none", "o": "bind", "device": device}}} if device else {}
    options = {"Labels": {STACK: "shop", **labels}, **driver}
    mount = {"Type": "volume", "Source": "shop_data", "Target": "/data", "VolumeOptions": options}
    return service("db", Container={"Mounts": [mount]})


def is_marked(live: Live) -> bool:
    return AS_MOUNTED in live.service("db").spec.task_template.mounts[0].volume_options.labels


async def test_only_a_changed_mount_makes_the_node_change_its_volume(live: Live) -> None:
    await live.api.ok("POST", "/services/create", with_volume("/old")["Spec"] | OWN)
    assert (await preview(live, with_volume("/old")))["Lines"] == []
    assert (await preview(live, with_volume("/new")))["Lines"][1:] == [
        "    volumes: changed /data (driver_opts)"
    ]
    await live.deploy(with_volume("/new"))
    assert is_marked(live)
    assert (await live.post(with_volume("/new")))["Unchanged"]
    (refusal,) = (await preview(live, with_volume()))["Refusals"]
    assert "would hide its existing data on the old device" in refusal["Message"]


async def test_a_device_does_not_hide_a_volumes_folder(live: Live) -> None:
    await live.deploy(with_volume())
    assert not is_marked(live)
    await live.deploy(with_volume(backup="daily"))
    assert is_marked(live)
    assert (
        "Give the volume another name" in (await preview(live, with_volume("/new")))["Refusals"][0]["Message"]
    )
    await live.api.ok("DELETE", "/services/shop_db")
    node = live.view.get(Node, "host2")
    filled = replace(node, description=replace(node.description, local_volumes={"shop_data": 1}))
    await live.store.batch([lambda tx: tx.update(filled)])
    assert "in its folder on host2" in (await preview(live, with_volume("/new")))["Refusals"][0]["Message"]


async def test_a_cluster_volume_keeps_what_its_driver_has_made(live: Live) -> None:
    def volume(size: int, **more: Any) -> Json:
        cluster = {"AccessMode": {"MountVolume": {}}, "CapacityRange": {"RequiredBytes": size}}
        return {"Volumes": [{"Name": "shop_disk", "Driver": "csi", "ClusterVolumeSpec": cluster, **more}]}

    await live.deploy(service("web"), **volume(1))
    (refusal,) = (await preview(live, **volume(2)))["Refusals"]
    assert (
        "(x-cluster-spec.capacity_range.required_bytes), but these settings cannot change"
        in refusal["Message"]
    )
    await live.deploy(service("web"), **volume(1, Labels={"a": "b"}))
    await live.deploy(service("web", "crash"), **volume(1, Labels={"a": "c"}))
    assert live.view.by_name(Volume, "shop_disk").spec.labels["a"] == "b"


async def test_a_secret_stops_being_a_template_and_its_labels_are_taken_back(live: Live) -> None:
    def key(**more: Any) -> Json:
        return {"Secrets": [secret("one")["Secrets"][0] | more]}

    await live.deploy(with_secret("web"), **key(Templating={"Name": "golang"}))
    await live.deploy(with_secret("web"), **key())
    before = live.view.by_name(Secret, "shop_key").spec
    assert not is_template(before.templating)
    assert (await live.post(with_secret("web"), **key()))["Unchanged"]
    assert (await live.deploy(with_secret("web", "crash"), **key(Labels={"a": "b"})))[
        "Status"
    ] == "rolled-back"
    assert live.view.by_name(Secret, "shop_key").spec == before


async def test_another_mode_is_refused_with_advice(live: Live) -> None:
    await live.deploy(service("web"))
    (refusal,) = (await preview(live, service("web", Spec={"Mode": {"Global": {}}})))["Refusals"]
    assert "would be global. Remove it first with `shoal service rm shop_web`" in refusal["Message"]


async def test_a_rollback_says_that_an_added_subnet_stays(live: Live) -> None:
    await live.deploy(*shop(), **net())
    await live.deploy(*shop(), **net(**FIXED))
    plan = await live.api.ok("POST", "/shoal/stacks/shop/rollback?dry-run=1", {})
    assert plan["Irreversible"] == [
        "network shop_default keeps subnet 10.9.0.0/24, because the target release specifies no subnet"
    ]


async def test_services_that_move_to_another_network_are_apart_meanwhile(live: Live) -> None:
    def on(*names: str) -> list[Json]:
        return [
            service(each, Template={"Networks": [{"Target": n} for n in names]}) for each in ("db", "web")
        ]

    await live.deploy(*on("shop_default"), **net())
    both = [{"Name": "shop_default"}, {"Name": "shop_back"}]
    assert not (await preview(live, *on("shop_default", "shop_back"), Networks=both)).get("Warnings")
    (warning,) = (await preview(live, *on("shop_back"), Networks=both[1:]))["Warnings"]
    assert warning.startswith(
        "network shop_default: services shop_db, shop_web leave this network one at a time"
    )
