"""A stack expires when its files or its deployer say so, and never by accident."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.objects import AuditRecord, Service, StackRemoval
from cluster.seams import SECOND
from cluster.values.quantities import lifetime, lifetime_text
from cluster.values.stack_label import STACK
from cluster.volumes.catalog import NodeVolume
from manager.controller.board import Board
from manager.controller.stack_leases import Lease
from manager.stacks.records import all_expiries, all_stacks
from tests.unit.deployments.command_line import Shell
from tests.unit.deployments.live import PATH, Live, service

HOUR, DAY = 3600, 86400
FILE = "name: shop\nservices: {web: {image: v1, restart: always}}\n"


def lives(live: Live) -> bool:
    return bool(live.view.count(Service))


async def later(live: Live, seconds: int) -> None:
    await live.clock.advance(seconds * SECOND)
    await live.run(2)


@given(st.integers(1, 366 * DAY))
def test_a_duration_is_read_as_it_is_printed(seconds: int) -> None:
    assert lifetime(lifetime_text(seconds * SECOND)) == seconds * SECOND


@pytest.mark.parametrize(
    "text", ["", "0", "7", "d", "-1d", "1d-1h", "367d", "1w", "7 d", "1.5d", "1ms", "1d\n"]
)
def test_what_is_no_duration_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="no duration from 1s to 366d"):
        lifetime(text)


@pytest.mark.parametrize("volumes", [False, True])
async def test_it_counts_from_the_last_deployment_also_of_one_without_a_change(
    live: Live, volumes: bool
) -> None:
    live.volumes = {"host1": [NodeVolume(name="shop_data", stack="shop")]}
    expires = {"After": 600, "Volumes": volumes}
    await live.deploy(service("web"), Expires=expires)
    await later(live, 500)
    assert (await live.post(service("web"), Expires=expires))["Unchanged"]
    await later(live, 590)
    assert lives(live)
    await later(live, 10)
    assert not lives(live)
    assert bool(live.volumes["host1"]) is not volumes
    (record,) = (each for each in live.view.all(AuditRecord) if each.object_kind == "stack")
    assert (record.user, record.differences[0].partition(";")[0]) == ("shoal", "it has expired")


async def test_the_command_and_the_api_take_the_same_times(live: Live) -> None:
    for seconds, status in ((0, 400), (1, 200), (366 * DAY, 200), (366 * DAY + 1, 400)):
        wanted = {"Services": [service("web")], "Expires": {"After": seconds}}
        assert (await live.api("POST", f"{PATH}?dry-run=1", wanted))[0] == status
    assert (lifetime("1s"), lifetime("366d")) == (SECOND, 366 * DAY * SECOND)


async def test_a_rollback_keeps_it_and_a_deployment_without_it_ends_it(live: Live) -> None:
    for image in ("v1", "v2"):
        await live.deploy(service("web", image), Expires={"After": 600, "Volumes": True})
    await live.roll_back()
    assert [(each["Stack"], each["Volumes"]) for each in await live.api.ok("GET", "/shoal/expiries")] == [
        ("shop", True)
    ]
    await live.deploy(service("web"))
    await later(live, 700)
    assert lives(live)
    assert (await live.api.ok("GET", PATH))["Expiry"] is None


async def test_what_has_lived_without_an_expiry_gets_none_unasked(live: Live) -> None:
    async def refusal(**expires: bool) -> str:
        status, answer = await live.api(
            "POST", PATH, {"Services": [db], "Expires": {"After": 600, **expires}}
        )
        assert status == 409
        return str(answer["message"])

    mount = {
        "Source": "shop_data",
        "Target": "/d",
        "Type": "volume",
        "VolumeOptions": {"Labels": {STACK: "shop"}},
    }
    db = service("db", Container={"Mounts": [mount]})
    await live.deploy(db)
    assert "stack shop runs without an expiry" in await refusal()
    await live.deploy(db, Expires={"After": 600, "Confirmed": True})
    assert "the volumes of stack shop do not expire" in await refusal(Volumes=True)
    await live.api.ok("POST", "/shoal/stacks/shop/removal", {})
    await live.run(2)
    assert not all_expiries(live.view)
    assert "the volumes of stack shop do not expire" in await refusal(Volumes=True)


async def test_another_stack_of_its_name_does_not_inherit_it(live: Live) -> None:
    await live.deploy(service("web"), Expires={"After": 600, "Volumes": True})
    await live.api.ok("DELETE", "/services/shop_web")
    await live.api.service("shop_web", Labels={STACK: "shop"})
    await later(live, 700)
    assert lives(live)


@pytest.mark.parametrize("jump", [HOUR - 100, 400 * DAY, -400 * DAY])
async def test_a_jump_of_the_clock_changes_nothing(live: Live, jump: int) -> None:
    await live.deploy(service("web"), Expires={"After": HOUR})
    live.clock.jump(jump * SECOND)
    await later(live, 100)
    await live.elect()
    await later(live, HOUR - 200)
    assert lives(live)
    await later(live, 200)
    assert not lives(live)


@pytest.mark.parametrize(("restored", "off", "left"), [(False, 30 * DAY, DAY), (True, 2 * DAY - 60, 2 * DAY)])
async def test_an_outage_or_a_restore_gives_more_time(
    live: Live, restored: bool, off: int, left: int
) -> None:
    await live.deploy(service("web"), Expires={"After": 2 * DAY})
    await live.depose()
    live.clock.jump(off * SECOND)
    live.generation += restored
    await live.elect()
    await later(live, 120)
    (expiry,) = all_expiries(live.view).values()
    assert lives(live)
    assert abs((expiry.at - live.clock.now()) / SECOND - (left - 120)) < 5


def seconds_shown(live: Live) -> float:
    return (all_expiries(live.view)["shop"].at - live.clock.now()) / SECOND


@pytest.mark.parametrize("jump", [300, 500, 400 * DAY, -400 * DAY])
@pytest.mark.parametrize("corrected", [False, True])
async def test_volumes_expire_by_the_count_and_when_it_is_shown(
    live: Live, jump: int, corrected: bool
) -> None:
    await live.deploy(service("web"), Expires={"After": 600, "Volumes": True})
    await later(live, 70)
    await live.depose()
    live.clock.jump(jump * SECOND)
    await live.elect()
    await later(live, 30)
    live.clock.jump(-jump * SECOND * corrected)
    await later(live, 70)
    assert 410 < seconds_shown(live) < 450
    await later(live, int(seconds_shown(live)) - 5)
    assert lives(live)
    await later(live, 5)
    assert not lives(live)


async def test_outages_do_not_keep_volumes_for_ever(live: Live) -> None:
    await live.deploy(service("web"), Expires={"After": 300, "Volumes": True})
    for _ in range(5):
        await live.depose()
        live.clock.jump(DAY * SECOND)
        await live.elect()
        await later(live, 70)
    assert not lives(live)


@pytest.mark.parametrize(("volumes", "versions"), [(False, 1), (True, 4)])
async def test_the_count_is_stored_ever_more_rarely(live: Live, volumes: bool, versions: int) -> None:
    await live.deploy(service("web"), Expires={"After": DAY, "Volumes": volumes})
    seen = set()
    for _ in range(25):
        seen.add(all_expiries(live.view)["shop"])
        await later(live, 30)
    assert len(seen) == versions


async def test_a_deployment_and_its_build_are_not_cut(live: Live) -> None:
    await live.elect(board := Board())
    release = await live.deploy(service("web", "slow", port=8080), Expires={"After": 10})
    assert release["Status"] == "deployed"
    for _ in range(10):
        now = live.clock.monotonic()
        board.leases.take("shop", Lease("a", "ci", "", now, now), renewal=True)
        await live.run(3)
    assert not live.view.count(StackRemoval)
    await later(live, 20)
    assert not lives(live)


@pytest.fixture
def typed(
    live: Live, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / ".docker"))
    (tmp_path / "compose.yaml").write_text(FILE + "x-shoal: {environments: {pr-*: {}}}\n")
    (tmp_path / "compose.pr.yaml").write_text("x-shoal: {expires: {after: 7d, volumes: true}}\n")
    return Shell(live, monkeypatch, capsys)


DEPLOY = "deploy --yes --resolve-image never"


async def test_a_preview_says_that_it_expires_and_takes_its_variables_along(typed: Shell) -> None:
    await typed("env set -e pr-1 A=1")
    await typed("env set -e pr-* B=1")
    assert "removed 7d after its last deployment, WITH ITS VOLUMES" in (await typed(f"{DEPLOY} -e pr-1")).out
    assert (
        "EXPIRES: stack shop-pr-1 will be removed 2h after"
        in (await typed(f"{DEPLOY} -e pr-1 --expires 2h")).out
    )
    assert (await typed("stack ls")).out.endswith(" UTC, with volumes\n")
    await later(typed.live, 2 * HOUR)
    assert [each.id for each in all_stacks(typed.live.view) if each.variables] == ["shop-pr-all"]
    assert (await typed("stack ls")).out.split() == ["NAME", "SERVICES"]


async def test_status_shows_it_and_down_without_volumes_keeps_the_variables(typed: Shell) -> None:
    for line in ("env set -e pr-1 A=1", "env set -e pr-* B=1", f"{DEPLOY} -e pr-1"):
        await typed(line)
    assert "Expires " in (await typed("status -e pr-1")).out
    ended = await typed("compose -e pr-1 down --yes")
    assert ended.code == 0, ended.err
    assert lives(typed.live) is False, ended.err
    assert sum(bool(each.variables) for each in all_stacks(typed.live.view)) == 2


async def test_a_preview_s_volumes_expire_also_after_down(typed: Shell) -> None:
    typed.live.volumes = {"host1": [NodeVolume(name="shop-pr-1_data", stack="shop-pr-1")]}
    Path("compose.pr.yaml").write_text(
        "x-shoal: {expires: {after: 1h, volumes: true}}\n"
        "services: {web: {volumes: ['data:/data']}}\nvolumes: {data: }"
    )
    for _ in range(2):
        assert (ended := await typed(f"{DEPLOY} -e pr-1")).code == 0, ended.err
        assert "own volumes expire at " in (await typed("compose -e pr-1 down")).err
    assert (await typed("stack ls")).out.splitlines()[1].split()[:2] == ["shop-pr-1", "0"]
    assert typed.live.volumes["host1"]
    await later(typed.live, HOUR)
    assert (typed.live.volumes["host1"], all_expiries(typed.live.view)) == ([], {})


async def test_the_preview_s_file_does_not_make_production_expire(typed: Shell) -> None:
    await typed(DEPLOY)
    refused = await typed(f"{DEPLOY} -f compose.yaml -f compose.pr.yaml")
    assert refused.code == 1
    assert "add --allow-expiry" in refused.err
    assert "except for its volumes" in (await typed(f"{DEPLOY} --expires 7d --allow-expiry")).out
    assert "Stack shop no longer expires." in (await typed(DEPLOY)).out
    assert (await typed("stack rm shop")).out.startswith("service shop_web: removed\n")
    assert "nothing found in stack" in (await typed("stack rm shop")).err


@pytest.mark.parametrize("value", ["7", "soon", "[7d]", "{}", "{volumes: true}", "{after: 7d, volume: true}"])
async def test_a_mistake_is_told_with_its_place(typed: Shell, value: str) -> None:
    Path("compose.pr.yaml").write_text(f"x-shoal:\n  expires: {value}\n")
    refused = await typed(f"{DEPLOY} -e pr-1")
    assert refused.code == 2, refused.err
    assert "compose.pr.yaml:2" in refused.err, refused.err
    assert (await typed(f"{DEPLOY} --expires 0")).code == 2
