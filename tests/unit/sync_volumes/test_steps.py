"""A node's steps never let a copy be written, or look whole, without the managers' word."""

import pytest
from msgspec.structs import replace

from cluster.volumes.sync import Disk, Order, Role, Twin
from worker.sync_volumes.steps import MAX_REFUSALS, Obeyed, Seen, next_step, obey, report, urgent_step, usable

TWIN = Twin("b", "192.0.2.2", "key")
OBEYED = Obeyed(epoch=5, primary=True, twin="b", formatted=True, linked=TWIN)
PRIMARY = Order("data", "primary", epoch=5, size=100, twin=TWIN, in_sync=True, formatted=True)
SECONDARY = replace(PRIMARY, role="secondary")
PAIRED = Seen(disk="uptodate", room=100, up=True, link="connected", peer_disk="uptodate")
SERVING = replace(PAIRED, promoted=True, mounted=True, used=True, writers=True)
CUT_OFF = replace(SERVING, link="connecting", peer_disk="unknown", suspended=True)
REBOOTED = Seen(disk="consistent", room=100, up=True)


def test_a_running_pair_is_left_alone() -> None:
    assert next_step(OBEYED, PRIMARY, SERVING) is None
    assert next_step(OBEYED, SECONDARY, PAIRED) is None


@pytest.mark.parametrize("epoch", [0, 4])
def test_an_earlier_order_is_ignored(epoch: int) -> None:
    assert obey(OBEYED, replace(PRIMARY, epoch=epoch)) is None


@pytest.mark.parametrize(("seen", "step"), [(CUT_OFF, "resume"), (REBOOTED, "promote-alone")])
def test_writing_alone_takes_a_permission_and_not_just_a_record(seen: Seen, step: str) -> None:
    assert report("data", OBEYED, PRIMARY, seen).wants_alone
    assert next_step(OBEYED, replace(PRIMARY, in_sync=False), seen) is None
    assert next_step(OBEYED, replace(PRIMARY, in_sync=False, alone=True), seen) == step


@pytest.mark.parametrize("disk", ["missing", "inconsistent"])
def test_a_primary_that_has_lost_its_data_does_not_begin_anew(disk: Disk) -> None:
    seen = Seen(disk=disk, up=disk != "missing")
    assert not report("data", OBEYED, PRIMARY, seen).wants_alone
    assert next_step(OBEYED, replace(PRIMARY, in_sync=False, alone=True), seen) is None


@pytest.mark.parametrize("role", ["secondary", "keep", "none"])
def test_a_deposed_primary_kills_and_detaches_before_it_resumes(role: Role) -> None:
    order, seen = replace(PRIMARY, role=role), CUT_OFF
    for step, effect in (
        ("kill", {"writers": False}),
        ("disconnect", {"link": "standalone"}),
        ("detach", {"disk": "failed"}),
        ("resume", {"suspended": False}),
        (None, {"used": False}),
        ("unmount", {"mounted": False}),
        ("demote", {}),
    ):
        assert not usable(order, seen)
        assert next_step(OBEYED, order, seen) == step
        seen = replace(seen, **effect)


def test_a_primary_with_a_failing_disk_is_fenced_without_an_order() -> None:
    assert urgent_step(replace(SERVING, disk="inconsistent")) == "kill"
    assert urgent_step(CUT_OFF) is None


def test_only_a_suspended_device_is_detached_by_force() -> None:
    killed = replace(SERVING, disk="inconsistent", writers=False, used=False)
    assert not usable(PRIMARY, killed)
    assert next_step(OBEYED, PRIMARY, killed) == "unmount"
    cut_off = replace(killed, link="standalone", suspended=True)
    assert next_step(OBEYED, replace(PRIMARY, alone=True), cut_off) == "detach"


@pytest.mark.parametrize(
    "broken", [replace(PAIRED, disk="inconsistent", stalled=True), replace(PAIRED, disk="failed")]
)
def test_a_secondary_that_has_missed_a_write_connects_anew_once_that_is_recorded(broken: Seen) -> None:
    outdated = replace(SECONDARY, in_sync=False)
    assert next_step(OBEYED, SECONDARY, broken) is None
    assert next_step(OBEYED, outdated, replace(broken, resting=True)) is None
    assert next_step(OBEYED, outdated, broken) == "disconnect"


def test_a_file_system_with_errors_is_mounted_anew_before_the_next_container() -> None:
    damaged = replace(SERVING, damaged=True)
    assert not usable(PRIMARY, damaged)
    assert next_step(OBEYED, PRIMARY, damaged) is None
    assert next_step(OBEYED, PRIMARY, replace(damaged, used=False, writers=False)) == "unmount"


def test_a_secondary_is_ready_to_take_over_only_when_cut_off_and_whole() -> None:
    order = replace(SECONDARY, take_over=True)
    assert next_step(OBEYED, order, PAIRED) == "disconnect"
    assert next_step(OBEYED, order, REBOOTED) is None
    seen = (PAIRED, replace(REBOOTED, disk="inconsistent"), REBOOTED)
    assert [report("data", OBEYED, order, each).ready for each in seen] == [False, False, True]


def test_only_an_outdated_secondary_gives_up_its_data() -> None:
    refused, outdated = Seen(disk="unknown", refusals=MAX_REFUSALS), replace(SECONDARY, in_sync=False)
    parted = replace(REBOOTED, disk="uptodate")
    assert [next_step(OBEYED, SECONDARY, each) for each in (parted, refused)] == ["connect", "up"]
    assert next_step(OBEYED, SECONDARY, REBOOTED) is None
    assert [next_step(OBEYED, outdated, each) for each in (REBOOTED, refused)] == [
        "connect-discarding",
        "forget",
    ]


def test_a_handover_waits_for_the_last_container() -> None:
    order = replace(PRIMARY, release=True)
    assert not usable(order, SERVING)
    assert next_step(OBEYED, order, SERVING) is None
    assert next_step(OBEYED, order, replace(SERVING, used=False, writers=False)) == "unmount"
    assert next_step(OBEYED, order, PAIRED) is None
    assert report("data", OBEYED, order, PAIRED).ready


def test_a_connection_to_a_former_twin_does_not_count() -> None:
    order = replace(PRIMARY, epoch=6, twin=Twin("c"), in_sync=False)
    obeyed = obey(OBEYED, order)
    assert obeyed is not None
    assert not report("data", obeyed, order, SERVING).connected
    assert next_step(obeyed, order, SERVING) == "disconnect"


def test_no_container_starts_on_the_bare_folder() -> None:
    assert usable(PRIMARY, SERVING)
    assert not usable(PRIMARY, replace(SERVING, mounted=False))
    assert not usable(None, SERVING)
