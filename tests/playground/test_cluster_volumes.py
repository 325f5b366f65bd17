"""Volumes of the cluster, by a real CSI driver on each host, and by docker's own command."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.manual.images import WEB_SERVER, image
from tests.manual.reader import at_a_host
from tests.support.cluster import Cluster, Json, eventually, playground
from tests.support.csi_driver import PASSWORD
from tests.support.leader import leader
from tests.support.shapes import THREE_MANAGERS

pytestmark = [pytest.mark.playground, pytest.mark.long]

SOCKET = "/run/disk.sock"
HELLO = ("--", "sh", "-c", "date >> /data/starts; sleep infinity")


class Disks:
    """The hosts' drivers, and the storage behind them."""

    def __init__(self, cluster: Cluster, storage: Path) -> None:
        self.cluster = cluster
        self.storage = storage
        self.drivers: dict[str, subprocess.Popen[str]] = {}

    def start(self, host: str) -> None:
        """Start a host's driver."""
        command = [sys.executable, "-m", "tests.support.csi_driver", SOCKET, str(self.storage), host]
        driver = self.cluster.playground.popen(
            host, [*command, f"rack={host}"], stdout=subprocess.PIPE, cwd=Path(__file__).parents[2]
        )
        assert driver.stdout is not None
        assert driver.stdout.readline().startswith("ready")
        self.drivers[host] = driver

    def stop(self, host: str) -> None:
        """End it."""
        driver = self.drivers.pop(host)
        driver.terminate()
        driver.communicate()

    def calls(self, volume: str) -> list[str]:
        """What the drivers were asked for and did with a volume, one after the other."""
        lines = (self.storage / "calls").read_text().splitlines()
        found = [call for line in lines if (call := json.loads(line))["volume"] in (volume, f"vol-{volume}")]
        return [
            f"{each['call']} {each['node'].removeprefix('csi-')}" for each in found if "error" not in each
        ]

    def errors(self) -> list[str]:
        """What they refused."""
        lines = (self.storage / "calls").read_text().splitlines()
        return [call["error"] for line in lines if "error" in (call := json.loads(line))]

    def create(self, name: str, *words: str, host: str = "host1") -> Json:
        """`docker volume create`, and wait until its driver has made it."""
        cluster = self.cluster
        given = ("--driver", "disk", "--type", "mount", *words, name)
        assert cluster.docker("volume", "create", *given, host=host) == name
        return eventually(f"volume {name} is made", lambda: self.inspect(name, host).get("Info") or {})

    def inspect(self, name: str, host: str = "host1") -> Json:
        """The cluster's part of `docker volume inspect`."""
        found: Json = self.cluster.inspect("volume", name, host)["ClusterVolume"]
        return found


@pytest.fixture(scope="module")
def disks(docker_command: None, archive: Path) -> Iterator[Disks]:
    """Three hosts, each with the driver `disk`."""
    with (
        tempfile.TemporaryDirectory(prefix="shoal-disks.") as folder,
        playground(**THREE_MANAGERS, daemon_args=(f"--csi-driver=disk={SOCKET}",)) as cluster,
    ):
        cluster.load(archive)
        disks = Disks(cluster, Path(folder))
        try:
            for host in cluster.hosts:
                disks.start(host)
            eventually(
                "the managers know of the drivers",
                lambda: all("CSIInfo" in node["Description"] for node in cluster.nodes().values()),
            )
            yield disks
        finally:
            for host in list(disks.drivers):
                disks.stop(host)


def test_a_volume_moves_with_its_task(disks: Disks) -> None:
    cluster = disks.cluster
    cluster.docker("secret", "create", "disk-password", "-", stdin="open sesame")
    made = disks.create(
        "data",
        "--secret",
        f"{PASSWORD}=disk-password",
        "--opt",
        "secret=open sesame",
        "--required-bytes",
        "1m",
    )
    assert (made["VolumeID"], made["CapacityBytes"]) == ("vol-data", 1 << 20)
    first = cluster.run("web", "--mount", "type=cluster,source=data,target=/data", *HELLO)[0]
    one = cluster.host_of(first)
    (place,) = disks.inspect("data")["PublishStatus"]
    assert (place["State"], place["NodeID"]) == ("published", first["NodeID"])
    assert "volume is still in use" in cluster.refused("volume", "rm", "data")

    cluster.docker("node", "update", "--availability", "drain", one)
    second = cluster.replaced("web", first)
    other = cluster.host_of(second)
    assert len(cluster.enter(second, "cat /data/starts").splitlines()) == 2, "it has what the first one wrote"
    cluster.docker("node", "update", "--availability", "active", one)
    cluster.docker("service", "rm", "web")
    eventually("nobody has it", lambda: "PublishStatus" not in disks.inspect("data"))
    cluster.docker("volume", "rm", "data")
    eventually("it is gone", lambda: "data" not in cluster.docker("volume", "ls", "-q"))
    maker = disks.calls("data")[0].split()[1]

    def life_on(host: str) -> list[str]:
        there = ("ControllerPublishVolume", "NodeStageVolume", "NodePublishVolume")
        back = ("NodeUnpublishVolume", "NodeUnstageVolume", "ControllerUnpublishVolume")
        return [f"{call} {host}" for call in there + back]

    assert disks.calls("data") == [
        f"CreateVolume {maker}",
        *life_on(one),
        *life_on(other),
        f"DeleteVolume {maker}",
    ]
    assert disks.errors() == []
    logs = "".join(host.log.read_text() for host in cluster.playground.hosts())
    assert "open sesame" not in logs


def test_the_leader_dies_while_a_volume_is_published(disks: Disks) -> None:
    cluster = disks.cluster
    disks.create("kept")
    old = leader(cluster, "host1")
    host = next(each for each in cluster.hosts if each != old)
    hold = disks.storage / "hold" / "ControllerPublishVolume"
    hold.touch()
    cluster.create(
        "db",
        "--mount",
        "type=cluster,source=kept,target=/data",
        "--constraint",
        f"node.hostname=={host}",
        *HELLO,
    )
    eventually("a driver is asked", lambda: disks.inspect("kept").get("PublishStatus"))
    cluster.playground.kill(old)
    disks.drivers.pop(old).communicate()
    hold.unlink()
    (task,) = cluster.running("db", 1, host)
    assert cluster.host_of(task, host) == host
    cluster.playground.start(old)
    disks.start(old)
    cluster.wait_ready(3)
    cluster.docker("service", "rm", "db")
    eventually("nobody has it", lambda: "PublishStatus" not in disks.inspect("kept"))
    cluster.docker("volume", "rm", "kept")
    eventually("it is gone", lambda: "kept" not in cluster.docker("volume", "ls", "-q"))


def test_a_driver_is_away_for_a_while(disks: Disks) -> None:
    cluster = disks.cluster
    disks.create("slow")
    only = ("--constraint", "node.hostname==host2")
    task = cluster.run("app", "--mount", "type=cluster,source=slow,target=/data", *only, *HELLO)[0]
    disks.stop("host2")
    assert cluster.enter(task, "cat /data/starts"), "the volume stays mounted"
    cluster.docker("service", "scale", "--detach", "app=0")
    cluster.docker("service", "scale", "--detach", "app=1")
    disks.start("host2")
    again = cluster.replaced("app", task)
    assert len(cluster.enter(again, "cat /data/starts").splitlines()) == 2
    cluster.docker("service", "rm", "app")


def test_a_drained_volume_stops_its_tasks(disks: Disks) -> None:
    cluster = disks.cluster
    places = ("--topology-required", "rack=host1", "--topology-required", "rack=host2")
    paused = ("--availability", "pause", *places, "--topology-preferred", "rack=host2")
    made = disks.create("paper", *paused)
    assert made["AccessibleTopology"] == [{"Segments": {"rack": "host2"}}]
    cluster.create("office", "--mount", "type=cluster,source=paper,target=/data")
    assert "volume paper has the availability pause" in cluster.complaint("office")
    cluster.docker("volume", "update", "--availability", "active", "paper")
    (task,) = cluster.running("office", 1)
    assert cluster.host_of(task) == "host2"
    cluster.docker("volume", "update", "--availability", "drain", "paper")
    eventually("nobody has it", lambda: "PublishStatus" not in disks.inspect("paper"))
    assert disks.inspect("paper")["Spec"]["Availability"] == "drain"
    cluster.docker("service", "rm", "office")
    status, answer = cluster.curl(
        "host1", "PUT", "/volumes/paper?version=1", {"Spec": {"Availability": "pause"}}
    )
    assert status == 400
    assert "update out of sequence" in answer["message"]


def test_the_manual(disks: Disks, tmp_path: Path) -> None:
    disks.cluster.load(image(tmp_path, "nginx:latest", *WEB_SERVER))
    reader = at_a_host(disks.cluster.playground, tmp_path)
    try:
        listed = reader.run(
            block("docs/how-to/cluster-volumes.md", "docker volume create --driver disk").text
        )
    finally:
        reader.close()
    assert "papers" in listed
    disks.cluster.docker("service", "rm", "wiki")


def test_a_stack_with_volumes_of_a_group(disks: Disks, tmp_path: Path) -> None:
    cluster = disks.cluster
    for name in ("shard-1", "shard-2"):
        disks.create(name, "--group", "shards")
    disks.create("docs_papers", "--scope", "multi", "--sharing", "all")
    file = tmp_path / "stack.yml"
    file.write_text("""
version: "3.13"
volumes:
  papers: {driver: disk, x-cluster-spec: {access_mode: {scope: multi}}}
services:
  shard:
    image: busybox
    command: sleep infinity
    deploy: {replicas: 3}
    stop_grace_period: 200ms
    volumes:
      - {type: cluster, source: "group:shards", target: /shard}
      - {type: cluster, source: papers, target: /papers, read_only: true}
""")
    cluster.docker("stack", "deploy", "--detach=true", "--resolve-image=never", "-c", str(file), "docs")
    tasks = cluster.running("docs_shard", 2)
    for task in tasks:
        cluster.enter(task, f"echo {task['ID']} > /shard/mine")
        assert "Read-only" in cluster.enter(task, "touch /papers/x 2>&1 || true")
    files = sorted(disks.storage.glob("volumes/vol-shard-*/mine"))
    assert {each.read_text().strip() for each in files} == {task["ID"] for task in tasks}, (
        "one volume for each"
    )
    waits = "volume shard-1 is in use by another task, and allows only one task at a time"
    assert waits in cluster.complaint("docs_shard")
    cluster.docker("stack", "rm", "docs")


def test_shoal_makes_the_volumes_of_a_stack(disks: Disks, tmp_path: Path) -> None:
    cluster = disks.cluster
    file = tmp_path / "stack.yml"
    file.write_text("""
volumes:
  papers:
    driver: disk
    x-cluster-spec: {access_mode: {mount_volume: {}}, capacity_range: {required_bytes: 1m}}
services:
  desk:
    image: busybox
    command: sleep infinity
    stop_grace_period: 200ms
    volumes: [{type: cluster, source: papers, target: /papers}]
""")
    command = [
        sys.executable,
        "-m",
        "shoal",
        "stack",
        "deploy",
        "--resolve-image",
        "never",
        "-c",
        str(file),
        "home",
    ]
    environment = {**os.environ, "DOCKER_HOST": cluster.playground.host("host1").docker_host}
    for said in ("volume home_papers: created", "service home_desk: unchanged"):
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert said in done.stdout, done.stdout + done.stderr
    (task,) = cluster.running("home_desk", 1)
    assert cluster.enter(task, "touch /papers/x; ls /papers") == "x"
    cluster.docker("stack", "rm", "home")
    assert "home_papers" in cluster.docker("volume", "ls", "-q"), "its data is kept"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--driver", "disk", "--type", "mount"), "name must be provided"),
        (("--type", "mount", "x"), "a cluster volume needs a CSI driver"),
        (("--driver", "disk", "x"), "say which type it should be, --type mount or --type block"),
        (("--driver", "disk", "--type", "mount", "--scope", "all", "x"), "write single, multi"),
        (("--driver", "disk", "--type", "mount", "--secret", "a=nosuch", "x"), "secret not found: nosuch"),
        (
            ("--driver", "disk", "--type", "mount", "--required-bytes", "2m", "--limit-bytes", "1m", "x"),
            "at least 2097152 and at most 1048576 bytes",
        ),
    ],
)
def test_what_no_driver_could_make(disks: Disks, words: tuple[str, ...], said: str) -> None:
    assert said in disks.cluster.refused("volume", "create", *words)


def test_what_a_driver_refuses_is_told(disks: Disks) -> None:
    cluster = disks.cluster
    cluster.docker("volume", "create", "-d", "disk", "--type", "mount", "--required-bytes", "2048g", "huge")
    cluster.create("greedy", "--mount", "type=cluster,source=huge,target=/data")
    said = eventually(
        "the task says why it waits",
        lambda: text if "no such disk" in (text := cluster.complaint("greedy")) else "",
    )
    assert (
        "volume huge has not been created yet: driver disk: CreateVolume: the storage has no such disk"
        in said
    )
    cluster.docker("service", "rm", "greedy")
    cluster.docker("volume", "rm", "huge")
    eventually("it is gone", lambda: "huge" not in cluster.docker("volume", "ls", "-q"))


def test_a_lost_node_has_its_volume_until_it_is_given_up(disks: Disks) -> None:
    """The last test: the cluster has one host less."""
    cluster = disks.cluster
    disks.create("safe")
    mount = ("--mount", "type=cluster,source=safe,target=/data")
    task = cluster.run("bank", *mount, "--constraint", "node.hostname!=host1", *HELLO)[0]
    lost = cluster.host_of(task)
    cluster.playground.kill(lost)
    disks.drivers.pop(lost).communicate()
    (disks.storage / "attached" / "vol-safe" / f"csi-{lost}" / "staged").unlink()  # its mounts went with it
    assert "volume safe is in use by another task, and allows only one task at a time" in cluster.complaint(
        "bank"
    )
    cluster.docker("node", "demote", lost)
    eventually("it has no vote", lambda: not cluster.nodes()[lost].get("ManagerStatus"))
    cluster.docker("node", "rm", "--force", lost)
    again = cluster.replaced("bank", task)
    assert len(cluster.enter(again, "cat /data/starts").splitlines()) == 2
    cluster.docker("service", "rm", "bank")
