"""`/volumes` and `/system/df` without a machine."""

import json

import pytest

from cluster.volumes.catalog import Claimed, Removed
from tests.unit.engine_api.conftest import Api, NoManagers
from worker.images.model import Image
from worker.images.oci.config import ImageConfig
from worker.volumes.store import MARK_RECORD


async def create(api: Api, name: str, **labels: str) -> None:
    status, _ = await api("POST", "/volumes/create", {"Name": name, "Labels": labels})
    assert status == 201


async def names(api: Api, **filters: list[str] | dict[str, bool]) -> list[str]:
    status, found = await api("GET", "/volumes", filters=json.dumps(filters))
    assert status == 200
    return [volume["Name"] for volume in found["Volumes"]]


async def test_filters_of_the_list_in_both_encodings(api: Api) -> None:
    await create(api, "gold", tier="gold")
    await create(api, "golden", tier="gold", owner="me")
    await create(api, "tin")
    api.engine.volumes.acquire("tin", "c1")
    assert await names(api, name=["gold"]) == ["gold", "golden"]
    assert await names(api, name={"^gold$": True}) == ["gold"]
    assert await names(api, label=["tier=gold", "owner"]) == ["golden"]
    assert await names(api, label={"tier=tin": True}) == []
    assert await names(api, dangling=["true"]) == ["gold", "golden"]
    assert await names(api, dangling={"0": True}) == ["tin"]
    assert await names(api, driver=["local"]) == ["gold", "golden", "tin"]
    assert await names(api, driver=["nfs"]) == []


@pytest.mark.parametrize("filters", [{"nosuch": ["1"]}, {"dangling": ["maybe"]}, {"name": ["("]}])
async def test_filters_that_cannot_be_meant(api: Api, filters: dict[str, list[str]]) -> None:
    assert (await api("GET", "/volumes", filters=json.dumps(filters)))[0] == 400


async def test_a_volume_without_a_name_gets_one_and_is_anonymous(api: Api) -> None:
    _, volume = await api("POST", "/volumes/create", {})
    assert len(volume["Name"]) == 64
    assert volume["Labels"] == {"com.docker.volume.anonymous": ""}


async def test_prune_takes_anonymous_volumes_and_all_when_told(api: Api) -> None:
    await create(api, "named", tier="gold")
    await create(api, "used")
    api.engine.volumes.acquire("used", "c1")
    _, anonymous = await api("POST", "/volumes/create", {})
    _, pruned = await api("POST", "/volumes/prune")
    assert pruned["VolumesDeleted"] == [anonymous["Name"]]
    _, pruned = await api("POST", "/volumes/prune", filters='{"all": ["true"], "label!": ["tier"]}')
    assert pruned == {"VolumesDeleted": [], "SpaceReclaimed": 0}
    _, pruned = await api("POST", "/volumes/prune", filters='{"all": {"1": true}}')
    assert pruned["VolumesDeleted"] == ["named"]
    assert await names(api) == ["used"]


async def test_prune_leaves_volumes_that_follow_their_tasks(api: Api) -> None:
    api.engine.volumes.create("copy", driver="shoal")
    _, pruned = await api("POST", "/volumes/prune", filters='{"all": {"1": true}}')
    assert pruned["VolumesDeleted"] == []


async def test_old_clients_expect_a_prune_to_take_named_volumes(api: Api) -> None:
    await create(api, "named")
    _, pruned = await api("POST", "/v1.41/volumes/prune")
    assert pruned["VolumesDeleted"] == ["named"]


async def test_a_volume_in_use_stays(api: Api) -> None:
    await create(api, "used")
    api.engine.volumes.acquire("used", "c1")
    status, answer = await api("DELETE", "/volumes/used", force="1")
    assert (status, answer["message"]) == (409, "remove used: volume is in use - [c1]")
    assert (await api("DELETE", "/volumes/nosuch"))[0] == 404
    assert (await api("DELETE", "/volumes/nosuch", force="1"))[0] == 204


async def test_volumes_of_the_cluster_need_a_manager(api: Api) -> None:
    await create(api, "data")
    status, answer = await api("PUT", "/volumes/data", {"Spec": {}}, version="1")
    assert status == 503
    assert "cluster volumes" in answer["message"]
    status, _ = await api("POST", "/volumes/create", {"Name": "c", "ClusterVolumeSpec": {"Group": "g"}})
    assert status == 503


async def test_a_manager_adds_the_cluster_s_volumes(api: Api) -> None:
    await create(api, "data")
    api.cluster.attached, api.cluster.volumes = True, ["papers"]
    assert await names(api) == ["data", "papers"]
    assert (await api("GET", "/volumes/papers"))[1]["Scope"] == "global"
    assert (await api("GET", "/volumes/nosuch"))[0] == 404
    assert (await api("DELETE", "/volumes/data"))[0] == 204, "the node's own"
    assert [each["Name"] for each in (await api("GET", "/v1.41/volumes"))[1]["Volumes"]] == []


async def test_a_node_has_its_own_volumes_though_there_is_no_leader(api: Api) -> None:
    await create(api, "data")
    api.cluster.attached = True
    _, found = await api("GET", "/volumes")
    assert ([each["Name"] for each in found["Volumes"]], found["Warnings"]) == (
        ["data"],
        ["there is no leader"],
    )
    assert (await api("GET", "/volumes/nosuch"))[0] == 404, "as programs expect that make what is missing"
    assert (await api("DELETE", "/volumes/nosuch"))[0] == 404
    assert (await api("DELETE", "/volumes/data"))[0] == 204


async def test_disk_usage_names_what_takes_space(api: Api) -> None:
    await create(api, "data")
    volume = api.engine.volumes.acquire("data", "c1")
    (volume.path / "file").write_bytes(b"x" * 5000)
    await api.run("web")
    _, usage = await api("GET", "/system/df")
    (shown,) = usage["Volumes"]
    assert shown["UsageData"]["RefCount"] == 1
    assert shown["UsageData"]["Size"] >= 5000
    assert usage["Containers"][0]["SizeRootFs"] == usage["Containers"][0]["SizeRw"] == 0
    assert usage["BuildCache"] == []
    _, usage = await api("GET", "/system/df", type="volume")
    assert usage["Volumes"]
    assert usage["Containers"] is usage["Images"] is usage["BuildCache"] is None
    assert (await api("GET", "/system/df", type="nosuch"))[0] == 400
    assert await api("POST", "/build/prune") == (200, {"CachesDeleted": None, "SpaceReclaimed": 0})


async def test_what_builds_have_left_has_no_labels(api: Api) -> None:
    """`docker system prune` sends its filters for everything that it prunes."""
    image = Image("sha256:" + "ab" * 32, (), (), ImageConfig(), 0, (), (), (), 0)
    api.builder.cache.put("step", "", image, "RUN true")
    _, answered = await api("POST", "/build/prune", filters='{"label": ["keep=no"]}')
    assert answered == {"CachesDeleted": None, "SpaceReclaimed": 0}
    _, answered = await api("POST", "/build/prune", filters='{"label!": {"keep": true, "vip": true}}')
    assert answered["CachesDeleted"] == ["step"]


async def test_other_options_for_an_existing_volume_get_a_warning(
    api: Api, caplog: pytest.LogCaptureFixture
) -> None:
    first = {"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}
    for options in (first, first, {}, first | {"o": "size=5m", "foo": "1"}):
        status, volume = await api("POST", "/volumes/create", {"Name": "v3", "DriverOpts": options})
        assert (status, volume.get("Options")) == (201, first), volume
    assert [vars(each)["reason"] for each in caplog.records if each.name == "shoal.api"] == [
        "volume v3 exists and keeps its options; these have no effect: foo, o"
    ]


async def test_claimed_volumes_are_in_use_and_replaced_data_is_not_pruned(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, moved = (f"db-{word}-20260101-120000-0001" for word in ("before", "moved"))
    for name in ("db", "free", "given-up", before, moved):
        await create(api, name)
    told = []

    async def ask(_: object, path: str, request: object, kind: type, *, patient: bool) -> object:
        told.append(request)
        return Claimed({"db": "shop_db"}, "host1", ("given-up",))

    monkeypatch.setattr(NoManagers, "present", True)
    monkeypatch.setattr(NoManagers, "ask", ask, raising=False)
    status, refusal = await api("DELETE", "/volumes/db", force="1")
    assert status == 409
    assert "`shoal volume rm --force --node host1 db`" in refusal["message"]
    _, pruned = await api("POST", "/volumes/prune", filters='{"all": ["true"]}')
    assert pruned["VolumesDeleted"] == [moved, "free"]
    assert told[-1] == Removed((moved, "free"))


async def test_a_damaged_volume_is_named_kept_and_repaired_as_advised(api: Api) -> None:
    await create(api, "db")
    (api.engine.volumes.root / "db/volume.json").write_bytes(b"")
    api.engine.volumes.refresh("db")
    assert "`docker volume create db`" in (await api("GET", "/volumes"))[1]["Warnings"][0]
    assert (await api("POST", "/volumes/prune", filters='{"all":["true"]}'))[1]["VolumesDeleted"] == []
    await create(api, "db", tier="gold")
    assert await names(api, label=["tier=gold"]) == ["db"]
    assert not (await api("GET", "/volumes"))[1]["Warnings"]


async def test_nothing_is_pruned_while_a_containers_mounts_are_unknown(api: Api) -> None:
    await create(api, "db")
    api.engine.volumes.unknown_users = lambda: {"c1": "container.json is damaged"}
    assert (await api("POST", "/volumes/prune", filters='{"all":["true"]}'))[0] == 409
    assert await names(api) == ["db"]


async def test_without_managers_no_guarded_data_is_dangling_or_pruned(api: Api) -> None:
    for name in ("db", "db-moved-20260101-120000-0001", "free"):
        await create(api, name)
    (api.engine.volumes.root / "db" / MARK_RECORD).write_text("{}")
    assert await names(api, dangling=["true"]) == ["free"]
    assert (await api("POST", "/volumes/prune", filters='{"all":["true"]}'))[1]["VolumesDeleted"] == ["free"]
