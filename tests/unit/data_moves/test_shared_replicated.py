"""A replicated volume belongs to one service: conversions, plans, advice and drains agree on that."""

from copy import deepcopy
from itertools import product
from typing import Any

import pytest

from cluster.errors import Conflict
from cluster.objects import Node, ReplicatedVolume, Service
from cluster.states import Availability
from cluster.volumes.replicated import Locate, follows
from manager.data.pinning import pinning
from manager.deployments.planner import Planner
from manager.explain.drain import Outcome, forecast
from manager.replicated_volumes.operations import located
from tests.unit.data_moves.cluster import on_host1, running, stateful
from tests.unit.data_moves.converting import MEDIA, converted, places, set_to
from tests.unit.deployments.live import PATH, Json, Live, live_cluster
from tests.unit.deployments.stack_data import change

OWN = "shop_own"


def mounts(service: Json) -> list[Json]:
    return list(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"])


def reader(*sources: str, **more: Any) -> Json:
    service = stateful("proxy", MEDIA, *sources, **more)
    mounts(service)[0]["ReadOnly"] = True
    return service


def with_driver(service: Json, *sources: str) -> Json:
    service = deepcopy(service)
    for mount in mounts(service):
        if mount["Source"] in (sources or (MEDIA,)):
            mount["VolumeOptions"] = {"DriverConfig": {"Name": "shoal"}}
    return service


WEB = stateful("web", MEDIA)
PAIRS = {"reader": (WEB, reader()), "writers": (WEB, stateful("worker", MEDIA))}


async def converting_node(live: Live) -> str:
    return located(live.view, Locate(MEDIA, "convert", node="host1")).node_id


async def refusal(live: Live, *services: Json) -> str:
    before = list(live.view.all(Service))
    status, said = await live.api("POST", PATH, {"Services": services})
    assert 400 <= status < 500
    assert list(live.view.all(Service)) == before
    return str(said)


@pytest.mark.parametrize("pair", PAIRS)
async def test_a_volume_that_a_file_shares_is_converted_once_only_one_service_mounts_it(pair: str) -> None:
    async with on_host1(*PAIRS[pair]) as live:
        with pytest.raises(Conflict):
            await converting_node(live)
        await live.deploy(WEB, Prune=True)
        assert await converting_node(live) == "host1"


async def test_a_reader_outside_the_stack_does_not_prevent_a_conversion() -> None:
    async with on_host1(WEB) as live:
        await live.api.ok("POST", "/services/create", reader()["Spec"] | {"Name": "viewer"})
        assert await converting_node(live) == "host1"


@pytest.mark.parametrize("pair", PAIRS)
async def test_nothing_advises_a_conversion_that_would_be_refused(pair: str) -> None:
    async with on_host1(*PAIRS[pair]) as live:
        await change(live, "host1", local_volumes={MEDIA: 1})
        assert "volume convert" not in await refusal(live, *map(with_driver, PAIRS[pair]))
        with pytest.raises(Conflict) as error:
            located(live.view, Locate(MEDIA, "export"))
        assert "volume convert" not in str(error.value)


@pytest.mark.parametrize("pair", PAIRS)
async def test_a_plan_refuses_two_services_with_the_driver_and_takes_them_without(pair: str) -> None:
    async with live_cluster() as live:
        assert MEDIA in await refusal(live, *map(with_driver, PAIRS[pair]))
        assert (await live.deploy(*PAIRS[pair]))["Status"] == "deployed"


async def test_one_of_two_services_with_the_driver_may_have_no_replicas() -> None:
    async with live_cluster() as live:
        spare = stateful("spare", MEDIA, replicas=0)
        assert (await live.deploy(with_driver(WEB), with_driver(spare)))["Status"] == "deployed"


async def test_a_service_may_hand_its_volume_to_one_under_a_new_name() -> None:
    async with on_host1(with_driver(WEB)) as live:
        release = await live.deploy(with_driver(stateful("site", MEDIA)), Prune=True)
        assert release["Status"] == "deployed"


async def test_services_that_had_the_driver_before_only_get_a_warning(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with live_cluster() as live:
        with monkeypatch.context() as earlier_version:
            earlier_version.setattr(Planner, "_check_replicated_volumes", lambda _: None)
            await live.deploy(with_driver(WEB), with_driver(reader()))
        release = await live.deploy(with_driver(WEB), with_driver(reader(image="v2")))
        assert any(MEDIA in each and "shop_proxy" in each for each in release["Warnings"])
        assert (await live.deploy(WEB, reader(image="v2")))["Status"] == "deployed"
        assert not follows(live.service("proxy").spec)


async def test_a_single_service_that_would_wait_for_the_volume_gets_a_warning() -> None:
    async with on_host1(with_driver(WEB)) as live:
        spec = with_driver(reader())["Spec"] | {"Name": "viewer"}
        assert MEDIA in str((await live.api.ok("POST", "/services/create", spec))["Warnings"])


@pytest.mark.parametrize("pair", PAIRS)
async def test_the_unchanged_file_starts_on_a_volume_that_was_converted_while_it_was_down(pair: str) -> None:
    async with live_cluster() as live:
        await converted(live)
        release = await live.deploy(*PAIRS[pair])
        assert release["Status"] == "deployed"
        assert "driver: shoal" not in str(release["Warnings"])
        assert places(live) == {"host1"}


async def test_a_reader_is_not_told_to_give_a_shared_volume_the_driver() -> None:
    async with on_host1(WEB, with_driver(reader(OWN), OWN)) as live:
        assert "driver: shoal" not in str(pinning(live.view, live.service("proxy")))
        await converted(live)
        assert "not replicated" not in str(pinning(live.view, live.service("proxy")))


MORE = {"nothing": (), "volume": ("shop_{}",), "folder": ("/srv/{}",), "replicated": (OWN,)}
CASES = [
    *product(("nothing", "volume", "folder"), MORE, ("reader", "group")),
    ("nothing", "replicated", "writer"),
]


@pytest.mark.parametrize(("of_web", "of_proxy", "tie"), CASES)
async def test_a_drain_does_what_it_has_said_and_splits_nothing(of_web: str, of_proxy: str, tie: str) -> None:
    labels = {"shoal.affinity": "media"} if tie == "group" else {}
    web = stateful("web", MEDIA, *(each.format("rows") for each in MORE[of_web]), labels=labels)
    proxy = with_driver(reader(*(each.format("cache") for each in MORE[of_proxy]), labels=labels), OWN)
    mounts(proxy)[0]["ReadOnly"] = tie != "writer"
    async with on_host1(web, proxy) as live:
        if of_proxy == "replicated":
            await live.api.put(ReplicatedVolume(id=OWN, node_id="host1", most_copies=1, every=60 * 10**9))
        await converted(live)
        said = {each.outcome for each in forecast(live.view, live.view.get(Node, "host1"))}
        await set_to(live, Availability.DRAIN)
        await live.run(30)
        if "folder" in (of_web, of_proxy) or tie == "writer":
            assert said == {Outcome.WAITS}
            assert {each.node_id for each in live.view.all(ReplicatedVolume)} == {"host1"}
            assert not running(live, "web") + running(live, "proxy")
            await set_to(live, Availability.ACTIVE)
        else:
            assert said == {Outcome.MOVES}
        assert len(places(live) | places(live, "proxy")) == 1


@pytest.mark.parametrize("more", [{"Template": {"Placement": {"Constraints": ["node.id==host1"]}}}, {}])
async def test_a_replicated_volume_is_said_to_stay_with_a_task_that_stays(more: Json) -> None:
    async with on_host1(stateful("web", MEDIA, *(() if more else ("/srv/files",)), **more)) as live:
        await converted(live)
        assert {each.outcome for each in forecast(live.view, live.view.get(Node, "host1"))} == {Outcome.WAITS}


async def test_a_volume_on_a_device_is_not_told_to_change_its_driver() -> None:
    web = with_driver(stateful("web", MEDIA, OWN))
    mounts(web)[1]["VolumeOptions"] = {"DriverConfig": {"Options": {"type": "ext4", "device": "/dev/sdb"}}}
    async with on_host1(web) as live:
        assert "in place of volume shop_own" in pinning(live.view, live.service("web")).advice
