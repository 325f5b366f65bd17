"""resolv.conf and hosts files."""

from pathlib import Path

import pytest

from netplane.model import DNS
from netplane.sandbox import resolv

HOST = resolv.parse(
    "# a comment\nnameserver 127.0.0.53\nnameserver 192.0.2.53 # ours\n"
    "search example.com corp\noptions edns0\n"
)


def test_parse() -> None:
    assert HOST.servers == ("127.0.0.53", "192.0.2.53")
    assert HOST.search == ("example.com", "corp")
    assert HOST.options == ("edns0",)


def test_the_hosts_loopback_is_not_given_to_containers() -> None:
    text = resolv.resolv_conf(DNS(), HOST, embedded=False)
    assert text == "nameserver 192.0.2.53\nsearch example.com corp\noptions edns0\n"
    assert "8.8.8.8" in resolv.resolv_conf(DNS(), DNS(("127.0.0.53",)), embedded=False)


def test_embedded() -> None:
    assert resolv.resolv_conf(DNS(search=("app",)), HOST, embedded=True) == (
        "nameserver 127.0.0.11\nsearch app\noptions edns0 ndots:0\n"
    )
    assert resolv.resolv_conf(DNS(search=(".",), options=("ndots:2",)), HOST, embedded=True) == (
        "nameserver 127.0.0.11\noptions ndots:2\n"
    )


def test_the_hosts_servers_are_followed(tmp_path: Path) -> None:
    """However they change: in place, by another file, by a link that leads nowhere for a while."""
    path, other, stub = tmp_path / "resolv.conf", tmp_path / "other", tmp_path / "stub-resolv.conf"
    host = resolv.HostServers(path)
    assert host.current() == ("8.8.8.8", "8.8.4.4")
    path.write_text("nameserver 192.0.2.1\n")
    assert host.current() == ("192.0.2.1",)
    path.write_text("nameserver 192.0.2.2\nnameserver 192.0.2.3\n")
    assert host.current() == ("192.0.2.2", "192.0.2.3")
    other.write_text("nameserver 192.0.2.4\n")
    other.rename(path)
    assert host.current() == ("192.0.2.4",)
    path.unlink()
    path.symlink_to(stub.name)
    assert host.current() == ("192.0.2.4",), "the last that it named"
    stub.write_text("# systemd-resolved\nnameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n")
    assert host.current() == ("127.0.0.53",)
    stub.write_text("# offline\n")
    assert host.current() == ("127.0.0.53",)


def test_a_container_knows_itself_by_its_short_name() -> None:
    assert "10.0.0.2\th1.example.com h1\n" in resolv.hosts("h1.example.com", ["10.0.0.2"], (), "")


def test_hosts() -> None:
    text = resolv.hosts("box", ["10.0.0.2"], ["db:10.0.0.9", "up:host-gateway", "six:::1"], "10.0.0.1")
    assert text.endswith("10.0.0.9\tdb\n10.0.0.1\tup\n::1\tsix\n10.0.0.2\tbox\n")
    assert text.startswith("127.0.0.1\tlocalhost\n")


def test_the_hosts_remarks_may_be_in_any_encoding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "resolv.conf"
    file.write_bytes("# Büro\nnameserver 192.0.2.53\n".encode("latin-1"))
    monkeypatch.setattr(resolv, "_HOST_RESOLV", file)
    assert resolv.host_dns().servers == resolv.own_dns().servers == ("192.0.2.53",)


@pytest.mark.parametrize(
    ("own", "host", "options"),
    [
        ((), ("timeout:1", "attempts:1", "edns0"), "edns0"),
        ((), ("timeout:10", "attempts:5"), "timeout:10 attempts:5"),
        (("timeout:1",), (), "timeout:1"),
    ],
)
def test_only_the_user_shortens_the_wait_for_a_restart(own, host, options) -> None:
    text = resolv.resolv_conf(DNS(options=own), DNS(options=host), embedded=True)
    assert text.endswith(f"options {options} ndots:0\n")
