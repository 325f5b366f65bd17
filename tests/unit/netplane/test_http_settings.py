"""A node joins its own ports of the HTTP ingress with the cluster's, and keeps a bounded access log."""

from pathlib import Path

import pytest

from cluster.objects.ingress import Edge, NodeIngress
from netplane.node.http_ingress import HttpSettings
from netplane.relays.http_access_log import FILES, Writer, last_lines

TOLD = NodeIngress(http_port=80, https_port=443, edge=Edge(trusted_proxies=("10.0.0.0/8",)))


@pytest.mark.parametrize(
    ("own", "ports"),
    [((None, None), (80, 443)), ((8080, None), (8080, 443)), ((None, 0), (80, 0)), ((443, None), (443, 0))],
)
def test_own_ports_win_over_those_remembered(
    tmp_path: Path, own: tuple[int | None, int | None], ports: tuple[int, int]
) -> None:
    before = HttpSettings(tmp_path, None, None)
    before.cluster = TOLD
    before.save()
    after = HttpSettings(tmp_path, *own)
    after.load()
    assert (after.cluster, after.reported(after.ports)) == (TOLD, ports)


def test_the_log_is_bounded_and_keeps_the_newest_lines(tmp_path: Path) -> None:
    lines = [f'{{"n":{number}}}' for number in range(100, 300)]
    data = "".join(f"{line}\nSSL handshake failure\n" for line in lines).encode()
    writer = Writer(tmp_path, 100)
    for at in range(0, len(data), 47):
        writer.take(data[at : at + 47])
    assert sorted(each.name for each in tmp_path.iterdir()) == list(FILES)
    assert all(each.stat().st_size <= 100 for each in tmp_path.iterdir())
    assert last_lines(tmp_path, 25, 1000) == lines[-25:]
    assert last_lines(tmp_path, 25, 35) == lines[-3:]


def test_lines_that_the_disk_refused_are_counted(tmp_path: Path) -> None:
    writer = Writer(tmp_path / "later")
    writer.take(b"{}\n{}\n")
    (tmp_path / "later").mkdir()
    writer.take(b"{}\n")
    assert last_lines(tmp_path / "later", 9, 1000) == ['{"lost":2}', "{}"]
