"""`userns-remap` on a real host: root of containers, tasks and builds is a user without rights there."""

import io
import json
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, eventually, playground

pytestmark = pytest.mark.playground

ONCE = ("run", "--rm", "--pull", "never")


@pytest.fixture(scope="module")
def cluster(archive: Path) -> Iterator[Cluster]:
    """One host, whose user dockremap is made by shoald."""
    with playground(hosts=1, managers=1, daemon_args=("--userns-remap=default",)) as cluster:
        cluster.load(archive)
        yield cluster


def on_host(cluster: Cluster, *command: str) -> str:
    """What a command on the host says."""
    return cluster.playground.run("host1", command).stdout.strip()


def root(cluster: Cluster) -> str:
    """Who the root of containers is on the host."""
    ranges = [on_host(cluster, "grep", "^dockremap:", f"/etc/sub{kind}id").split(":") for kind in "ug"]
    assert [each[2] for each in ranges] == ["65536", "65536"]
    return ":".join(each[1] for each in ranges)


def test_processes_are_another_users(cluster: Cluster) -> None:
    assert "name=userns" in json.loads(cluster.docker("info", "--format", "{{json .SecurityOptions}}"))
    task = cluster.run("web")[0]
    cluster.docker("run", "--detach", "--pull", "never", "--name", "lone", "busybox", "sleep", "1000")
    cluster.docker(
        *("run", "--detach", "--pull", "never", "--name", "open", "--userns", "host"),
        "busybox",
        "sleep",
        "1000",
    )
    owners = {}
    for name in (task["Status"]["ContainerStatus"]["ContainerID"], "lone", "open"):
        pid = str(cluster.inspect("container", name)["State"]["Pid"])
        owners[name] = on_host(cluster, "stat", "-c", "%u:%g", f"/proc/{pid}")
    assert list(owners.values()) == [root(cluster), root(cluster), "0:0"]
    assert cluster.inspect("container", "open")["HostConfig"]["UsernsMode"] == "host"
    cluster.playground.restart_daemon("host1")
    assert cluster.docker("exec", "lone", "id", "-u") == "0"


@pytest.mark.parametrize("runtime", ["crun", "runc"])
def test_programs_open_their_streams(cluster: Cluster, runtime: str) -> None:
    words = (*ONCE, "--runtime", runtime, "--user", "33", "busybox", "sh", "-c", "id -u > /dev/stdout")
    assert cluster.docker(*words) == "33"


def test_a_service_is_reached_through_its_published_port(cluster: Cluster) -> None:
    script = "mkdir /www; id -u > /www/index.html; exec httpd -f -h /www"
    cluster.create("site", "--publish", "8094:80", "--", "sh", "-c", script)
    cluster.running("site", 1)
    ask = ("curl", "-fsS", "-m", "3", f"http://{cluster.address('host1')}:8094/")
    assert eventually("it answers", lambda: cluster.from_client(*ask).stdout) == "0\n"


def test_a_task_in_the_hosts_network_is_rejected(cluster: Cluster) -> None:
    cluster.create("bare", "--network", "host")
    assert "cannot share the host's network namespace" in cluster.complaint("bare")


def test_a_task_gets_no_rights_to_the_host(cluster: Cluster) -> None:
    cluster.create("strong", "--label", "shoal.container.privileged=true")
    assert "this node does not allow containers to use privileged mode" in cluster.complaint("strong")
    cluster.run("tunnel", "--label", "shoal.container.device=/dev/fuse")
    container = cluster.docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=tunnel")
    assert cluster.docker("exec", container, "sh", "-c", "exec 3<>/dev/fuse && echo opened") == "opened"


def test_a_volume_is_for_all_and_the_hosts_files_for_none(cluster: Cluster, tmp_path: Path) -> None:
    shared = ("--volume", "shared:/data")
    cluster.docker(*ONCE, *shared, "busybox", "sh", "-c", "touch /data/file; chown 33:33 /data/file")
    look = ("stat", "-c", "%u:%g", "/data/file")
    assert cluster.docker(*ONCE, *shared, "busybox", *look) == "33:33"
    assert cluster.docker(*ONCE, *shared, "--userns", "host", "busybox", *look) == "33:33"
    on_host(cluster, "mkdir", "-p", "/run/own")
    said = cluster.refused(*ONCE, "--volume", "/run/own:/own", "busybox", "touch", "/own/file")
    assert "Permission denied" in said
    cluster.docker(*ONCE, "--volume", "/run/made/for-it:/own", "busybox", "touch", "/own/file")
    assert on_host(cluster, "stat", "-c", "%u:%g", "/run/made/for-it/file") == root(cluster)


def test_files_come_and_go_with_their_owners(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("text")
    cluster.docker("run", "--detach", "--pull", "never", "--name", "files", "busybox", "sleep", "1000")
    cluster.docker("cp", str(tmp_path / "file"), "files:/copied")
    cluster.docker("exec", "files", "sh", "-c", "echo more >>/copied; chown 33:34 /copied")
    parts, _ = cluster.client().containers.get("files").get_archive("/copied")
    with tarfile.open(fileobj=io.BytesIO(b"".join(parts))) as tar:
        (back,) = tar
        assert (back.uid, back.gid, back.size) == (33, 34, len("textmore\n"))
    cluster.docker("commit", "files", "committed")
    look = ("stat", "-c", "%u:%g", "/copied")
    assert cluster.docker(*ONCE, "--userns", "host", "committed", *look) == "33:34"


def test_a_build_has_them_too(cluster: Cluster) -> None:
    dockerfile = (
        "FROM busybox\nRUN cat /proc/self/uid_map && touch /made && chown 33:33 /made\n"
        "RUN --mount=type=cache,target=/cache touch /cache/mine && stat -c %u /cache/mine\n"
    )
    _, lines = cluster.client().images.build(fileobj=io.BytesIO(dockerfile.encode()), tag="built")
    told = "".join(line.get("stream", "") for line in lines)
    assert root(cluster).partition(":")[0] in told
    assert cluster.docker(*ONCE, "--userns", "host", "built", "stat", "-c", "%u:%g", "/made") == "33:33"
