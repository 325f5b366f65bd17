"""The resolver process answers whatever happens to shoald, and is there only while it is needed."""

import json
import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

from cluster.spec import NetworkSpec
from netplane.kernel.privileges import SYS_ADMIN
from netplane.model import DNS, Attachment, SandboxSpec
from netplane.names.resolver.handles import MODULE
from netplane.relays.supervisor import end_all
from tests.host.netplane.lab_cluster import VIP, Cluster
from tests.support.cluster import eventually
from tests.support.network_lab import Host, Lab, await_file
from tests.support.releases import SIXTH, code_of

pytestmark = pytest.mark.host


def host_with_network(lab: Lab) -> Host:
    host = lab.host("host1", "192.0.2.1")
    host.call("create_network", msgspec.json.encode(NetworkSpec(name="mine")).decode())
    return host


def box(host: Host, name: str, *servers: str) -> tuple[str, str]:
    """Make a sandbox in the network; return its namespace and its address."""
    made = host.create(
        SandboxSpec(id=name, attachments=(Attachment("mine", names=(name,)),), dns=DNS(servers))
    )
    (address,) = made["addresses"].values()
    return made["netns"], address.partition("/")[0]


def records(host: Host, netns: str, name: str, over: str = "udp") -> list[str]:
    return host.lab.peer(host.pid, "resolve", name, "A", over, netns=netns)["records"]


def successor(host: Host, before: int) -> int:
    """Wait until another resolver is the only one. That of a killed plane may take a moment to exit."""
    (pid,) = eventually(
        "another is the only one",
        lambda: len(pids := host.left(MODULE)) == 1 and before not in pids and pids,
    )
    return pid


@contextmanager
def no_query_lost(host: Host, netns: str, name: str, address: str) -> Iterator[None]:
    stop = host.lab.directory / "stop"
    asking = host.lab.begin(host.pid, "questions", stop, name, netns=netns)
    await_file(stop.with_suffix(".started"))
    yield
    stop.touch()
    assert list(json.loads(asking.communicate()[0])) == [json.dumps([address])]


def test_names_resolve_while_shoald_is_down(lab: Lab) -> None:
    host = host_with_network(lab)
    outside = lab.namespace()
    lab.plug(outside, "192.0.2.9/24")
    lab.serve(outside, "192.0.2.77", verb="name_server")
    first, address = box(host, "first", "192.0.2.9")
    lab.serve(host.pid, "192.0.2.88", verb="name_server", netns=first)
    second, _ = box(host, "second", address)
    host.kill_plane()
    for over in ("udp", "tcp"):
        assert records(host, second, "first", over) == [address]
        assert records(host, first, f"{over}.example.com", over) == ["192.0.2.77"]
        assert records(host, second, f"{over}.example.com", over) == ["192.0.2.88"]


def test_each_shoald_replaces_the_resolver_and_no_query_is_lost(lab: Lab) -> None:
    """These planes have no saved records, so the cluster's names can only come from the last resolver."""
    cluster = Cluster(lab, 1)
    (host,), netns = cluster.hosts, cluster.task("t1", 1, 10)
    (resolver,) = host.left(MODULE)
    with no_query_lost(host, netns, "web", VIP):
        for stops in (True, False):
            if stops:
                host.call("stop")
            host.kill_plane()
            host.start_plane()
            resolver = successor(host, resolver)
        host.kill_plane()
        host.start_plane()
        host.kill_plane()  # before its own resolver answers
        host.start_plane()
        host.call("join", "node1", host.address, 4789)
        host.apply(cluster.base)
        successor(host, resolver)
    cluster.task("t2", 1, 11)
    assert records(host, netns, "tasks.web") == ["10.0.1.11"]


def test_a_resolver_that_dies_or_hangs_is_replaced(lab: Lab) -> None:
    host = host_with_network(lab)
    host.call("impatient_with_resolver")
    netns, address = box(host, "first")
    assert records(host, netns, "first") == [address]
    assert host.call("count_queries") == {"cluster": 1, "others": 0}
    (resolver,) = host.left(MODULE)
    os.kill(resolver, signal.SIGKILL)
    resolver = successor(host, resolver)
    assert records(host, netns, "first") == [address]
    assert host.call("count_queries") == {"cluster": 2, "others": 0}
    os.kill(resolver, signal.SIGSTOP)
    _, second = box(host, "second")
    assert records(host, netns, "second") == [second]
    assert resolver not in host.left(MODULE)


def test_a_rename_waits_for_a_slow_resolver(lab: Lab) -> None:
    host = host_with_network(lab)
    netns, address = box(host, "first")
    (resolver,) = host.left(MODULE)
    os.kill(resolver, signal.SIGSTOP)
    host.call("rename", "first", "renamed")
    assert resolver not in host.left(MODULE)
    assert records(host, netns, "renamed") == [address]


def test_the_next_shoald_makes_up_for_a_resolver_that_died_or_hangs(lab: Lab) -> None:
    host = host_with_network(lab)
    netns, address = box(host, "first")
    (resolver,) = host.left(MODULE)
    for fault in (signal.SIGSTOP, signal.SIGKILL):
        host.kill_plane()
        os.kill(resolver, fault)
        assert lab.peer(host.pid, "question", "first", netns=netns) == "silence"  # so it will ask again
        host.start_plane()
        host.call("count_queries")
        resolver = successor(host, resolver)
        assert records(host, netns, "first") == [address]


def test_a_resolver_that_cannot_start_is_reported_and_tried_again(lab: Lab) -> None:
    host = host_with_network(lab)
    usual = host.call("warnings")
    (obstacle := host.directory / "run/resolver.sock").mkdir()
    netns, address = box(host, "first")
    assert len(host.call("warnings")) == len(usual) + 1
    obstacle.rmdir()
    eventually("it starts", lambda: host.call("warnings") == usual)
    assert records(host, netns, "first") == [address]


def test_it_runs_without_root_and_only_while_a_sandbox_needs_it(lab: Lab) -> None:
    host = host_with_network(lab)
    host.call("impatient_with_resolver")
    host.create(SandboxSpec(id="plain", attachments=(Attachment("bridge"),)))
    assert host.left(MODULE) == []
    box(host, "first")
    (resolver,) = host.left(MODULE)
    status = dict(line.split(":", 1) for line in Path(f"/proc/{resolver}/status").read_text().splitlines())
    assert status["Uid"].split() == ["65534"] * 4
    assert (int(status["CapPrm"], 16), int(status["CapBnd"], 16)) == (1 << SYS_ADMIN, 0)
    host.call("remove", "first")
    eventually("it ends", lambda: not host.left(MODULE))
    assert list(host.directory.rglob("*resolver*")) == []
    box(host, "second")
    host.kill_plane()
    end_all(host.directory / "run")
    eventually("uninstalling ends it", lambda: not host.left(MODULE))


def test_the_previous_version_hands_the_sockets_over_and_takes_them_back(lab: Lab) -> None:
    host = lab.host("host1", "192.0.2.1")
    host.kill_plane()
    host.start_plane(code_of(SIXTH))
    host.call("create_network", msgspec.json.encode(NetworkSpec(name="mine")).decode())
    first, _ = box(host, "first")

    def sockets() -> list[str]:
        return re.findall(r"ino:\d+", host.run("ss -Hlnue src 127.0.0.11", first))

    (before,) = sockets()
    for name, code in (("second", ()), ("third", (code_of(SIXTH),))):
        (old,) = host.left(MODULE)
        host.kill_plane()
        host.start_plane(*code)
        _, address = box(host, name)
        eventually("it is replaced", lambda old=old: old not in host.left(MODULE))
        assert records(host, first, name) == [address]
        assert sockets() == [before]
