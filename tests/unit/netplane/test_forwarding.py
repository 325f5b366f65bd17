"""Who turned forwarding on, and what the host's files say of it."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netplane.kernel import host_sysctls
from netplane.kernel.forwarding import Forwarding, Origin, while_off, while_on
from netplane.kernel.host_sysctls import read_ledger
from netplane.rules import transit
from worker.migrations.chain import migrate
from worker.migrations.forwarding import claim_forwarding_of_unknown_origin

FORWARD = "ipv4/ip_forward"


@pytest.mark.parametrize("configured", [False, True])
@pytest.mark.parametrize(
    ("before", "origin"),
    [(Origin.OFF, Origin.HOST), (Origin.HOST, Origin.HOST), (Origin.SHOAL, Origin.SHOAL)],
)
def test_forwarding_that_is_on(before: Origin, configured: bool, origin: Origin) -> None:
    assert while_on(Forwarding(before), configured=configured).origin is origin


def test_files_that_did_not_set_this_kernel_make_no_router() -> None:
    assert while_off(Forwarding(), (), needed=True, configured=True).is_shoals(configured=True)
    assert not while_off(Forwarding(), (), needed=True, configured=False).is_shoals(configured=True)


def test_a_router_that_was_turned_off_stays_one_only_by_its_files() -> None:
    router = Forwarding(Origin.HOST)
    assert while_off(router, (), needed=True, configured=True) == router
    assert while_off(router, (), needed=True, configured=False).origin is Origin.SHOAL


def test_a_ledger_of_another_boot_says_nothing(tmp_path: Path) -> None:
    file = tmp_path / "sysctls.json"
    file.write_text(json.dumps({"boot": "another", "forwarding": {"ip": {"origin": "shoal"}}}))
    ledger = read_ledger(tmp_path)
    assert ledger is not None
    assert ledger.forwarding == {}
    file.write_text("")
    assert read_ledger(tmp_path) is None


def test_forwarding_that_0_5_could_not_place_becomes_shoals(tmp_path: Path) -> None:
    forwarding = {"ip": {"origin": "unknown", "links": [], "overruled": False}, "ip6": {"origin": "host"}}
    changes = {"ip": {}, "others": {"ipv4/conf/all/rp_filter": ["1", "0"]}}
    ledger = {"boot": host_sysctls._boot(), "forwarding": forwarding, "changes": changes, "undecided": True}
    (run := tmp_path / "exec/network").mkdir(parents=True)
    (run / "sysctls.json").write_text(json.dumps(ledger))
    migrate(tmp_path, run.parent)
    now = read_ledger(run)
    assert now.forwarding == {"ip": Forwarding(Origin.SHOAL), "ip6": Forwarding(Origin.HOST)}
    assert now.changes == {"ip": {FORWARD: ("0", "1")}, "others": {"ipv4/conf/all/rp_filter": ("1", "0")}}
    assert claim_forwarding_of_unknown_origin(run.parent) == []


def test_a_links_name_stays_text() -> None:
    rules = transit.dropping("shoal", {"ip": ["eth0.7", 'a";flush', "e*"]})
    assert [line for line in rules.splitlines() if "iifname" in line] == [
        'add rule ip shoal transit iifname "eth0.7" accept'
    ]


def test_the_order_of_the_files(tmp_path: Path) -> None:
    for name, value, result in (
        ("usr/lib/sysctl.d/50-a.conf", "1", "1"),
        ("etc/sysctl.d/10-early.conf", "0", "1"),
        ("etc/sysctl.d/90-late.conf.bak", "0", "1"),
        ("etc/sysctl.d/50-a.conf", "", "0"),
        ("run/sysctl.d/60-b.conf", "1", "1"),
        ("etc/sysctl.conf", "0", "0"),
    ):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"net.ipv4.ip_forward={value}\n" if value else "")
        assert host_sysctls.configured(tmp_path) == {FORWARD: result}, name


@given(
    st.lists(st.tuples(st.sampled_from(["", "-", "  ", "#", "; "]), st.sampled_from("01"))),
    st.sampled_from(["net.ipv4.ip_forward", "net/ipv4/ip_forward", "net.ipv4.conf.all.forwarding"]),
    st.sampled_from(["=", " = ", "\t=\t"]),
    st.sampled_from(["\n", "\r\n", " \n\n", "\n# caf\udce9\n"]),
)
def test_the_last_line_that_is_no_comment_wins(
    lines: list[tuple[str, str]], name: str, equals: str, end: str
) -> None:
    text = "".join(f"{start}{name}{equals}{value}{end}" for start, value in lines)
    values = [value for start, value in lines if start.strip() not in ("#", ";")]
    parsed = host_sysctls.assignments(text.encode(errors="surrogateescape"))
    assert parsed == ({FORWARD: values[-1]} if values else {})
