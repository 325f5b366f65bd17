"""DRBD's output is read rightly. The samples are from DRBD 8.4.11, with shorter names and fewer counters."""

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from worker.sync_volumes import status
from worker.sync_volumes.status import Observed

HEALTHY = """\
exists resource name:x role:Primary suspended:no write-ordering:flush
exists connection name:x peer-node-id:0 conn-name:peer connection:Connected role:Secondary congested:no
exists device name:x volume:0 minor:7 disk:UpToDate size:131072 read:69 written:10524 al-suspended:no
exists peer-device name:x volume:0 replication:Established peer-disk:UpToDate sent:10452 out-of-sync:0
exists -
"""
SHOWN = """\
resource x {
    _remote_host {
        address\t\t\tipv6 [fd00::2]:7800;
    }
    _this_host {
        address\t\t\tipv6 [fd00::1]:7800;
        volume 0 {
            device\t\t\tminor 7;
            disk\t\t\t"/dev/loop0";
            meta-disk\t\t\t"/dev/loop1";
            disk {
                on-io-error     \tpass_on;
"""
WELL = Observed(
    disk="uptodate", up=True, promoted=True, connection="connected", peer_disk="uptodate", size=128 << 20
)
CUT = {
    "Primary suspended:no": "Primary suspended:fencing",
    "Connected role:Secondary": "Connecting role:Unknown",
    "Established peer-disk:UpToDate": "Off peer-disk:DUnknown",
}
HELD = replace(WELL, suspended=True, connection="connecting", peer_disk="unknown")


@pytest.mark.parametrize(
    ("changes", "seen", "in_sync"),
    [
        ({}, WELL, True),
        (CUT, HELD, False),
        (
            CUT | {"Connecting": "StandAlone", " disk:UpToDate": " disk:Diskless"},
            replace(HELD, connection="standalone", disk="failed"),
            False,
        ),
        ({"Established": "VerifyS"}, replace(WELL, verifying=True), True),
        ({"Established": "WFBitMapS"}, replace(WELL, resyncing=True), False),
        (
            {"Established peer-disk:UpToDate": "SyncSource peer-disk:Inconsistent", "sync:0": "sync:12"},
            replace(WELL, resyncing=True, peer_disk="inconsistent", out_of_sync=12288),
            False,
        ),
        (
            {"role:Secondary": "role:Primary", "x role:Primary": "x role:Secondary"},
            replace(WELL, promoted=False, peer_promoted=True),
            True,
        ),
    ],
)
def test_states_are_read(changes: dict[str, str], seen: Observed, in_sync: bool) -> None:
    text = HEALTHY
    for old, new in changes.items():
        text = text.replace(old, new)
    assert status.parse(text) == seen
    assert seen.in_sync == in_sync


def test_a_resource_that_the_kernel_lacks_is_down() -> None:
    assert status.parse("exists -\n") == Observed(disk="unknown")


@given(st.sampled_from(["Connected", "Established", "UpToDate"]), st.text("abcXYZ:-09 \n"))
def test_unknown_words_never_mean_in_sync(word: str, other: str) -> None:
    assert not status.parse(HEALTHY.replace(word, other)).in_sync


@given(st.integers(0, HEALTHY.rindex("UpToDate")), st.text("0123456789²:- \n"))
def test_output_that_breaks_off_never_means_in_sync(length: int, rest: str) -> None:
    assert not status.parse(HEALTHY[:length] + rest).in_sync


@given(st.ip_addresses(), st.integers(1, 65535))
def test_endpoints_are_read_as_given(ip: ipaddress.IPv4Address | ipaddress.IPv6Address, port: int) -> None:
    shown = SHOWN.replace("ipv6 [fd00::2]:7800", status.spell((str(ip), port)).replace(":", " ", 1))
    assert status.parse_ends(shown) == (("fd00::1", 7800), (str(ip), port))


def test_a_standalone_device_has_loop_devices_and_no_ends() -> None:
    shown = "\n".join(line for line in SHOWN.splitlines() if "address" not in line)
    assert status.parse_ends(shown) is None
    assert status.parse_loops(shown) == ["/dev/loop0", "/dev/loop1"]


@given(
    st.permutations([*HEALTHY.splitlines(), *HEALTHY.replace(":x", ":xy").replace("UpTo", "").splitlines()])
)
def test_other_resources_lines_change_nothing(lines: list[str]) -> None:
    assert status.parse(status.by_resource("\n".join(lines))["x"]) == WELL
