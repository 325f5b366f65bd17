"""Volumes, mounts, files and images of a single node, and the disk space that they take."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.playground.containers.commands import run, start
from tests.support.cluster import Cluster, playground
from tests.support.registries import OPEN
from tests.support.shapes import ONE_HOST

pytestmark = pytest.mark.playground


def test_volumes_and_binds(engine: Cluster) -> None:
    shared = engine.playground.layout.home("host1") / "shared"
    shared.mkdir(exist_ok=True)
    (shared / "greeting").write_text("hello\n")
    script = "cat /s/greeting; touch /s/x 2>&1 || :"
    said = run(engine, "-v", f"{shared}:/s:ro", "busybox", "sh", "-c", script)
    assert said == "hello\ntouch: /s/x: Read-only file system"
    assert run(engine, "-v", f"{shared}/made:/m", "busybox", "touch", "/m/file") == ""
    assert (shared / "made" / "file").exists()
    run(engine, "-v", "data:/etc", "busybox", "sh", "-c", "echo kept > /etc/note")
    assert run(engine, "--mount", "type=volume,source=data,target=/d", "busybox", "cat", "/d/note") == "kept"
    assert "root" in run(engine, "-v", "data:/d", "busybox", "cat", "/d/passwd")  # filled from the image
    start(engine, "lender", "-v", "/anonymous", "-v", "data:/d")
    assert "note" in run(engine, "--volumes-from", "lender:ro", "busybox", "ls", "/d")
    assert "in use" in engine.refused("volume", "rm", "data")
    volumes = engine.docker("volume", "ls", "-q").split()
    engine.docker("rm", "-fv", "lender")
    assert engine.docker("volume", "ls", "-q").split() == ["data"] != volumes
    run(engine, "-v", "/gone", "busybox", "true")
    assert engine.docker("volume", "ls", "-q").split() == ["data"]
    engine.docker("volume", "rm", "data")


def test_files_go_in_and_out(engine: Cluster, tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    (tree / "deep").mkdir(parents=True)
    (tree / "deep" / "file").write_text("content")
    (tree / "link").symlink_to("deep/file")
    engine.docker("create", "--name", "box", "-v", "data:/data", "busybox", "sh", "-c", "cat /data/tree/link")
    engine.docker("cp", str(tree), "box:/data")
    engine.docker("cp", str(tree), "box:/srv/renamed")
    assert engine.docker("start", "-a", "box") == "content"
    engine.docker("cp", "box:/srv/renamed", str(tmp_path / "back"))
    assert (tmp_path / "back" / "deep" / "file").read_text() == "content"
    assert (tmp_path / "back" / "link").readlink() == Path("deep/file")
    assert "Could not find the file" in engine.refused("cp", "box:/no/such", str(tmp_path))
    changed = engine.docker("diff", "box").splitlines()
    assert {"A /srv/renamed", "C /srv", "A /srv/renamed/deep/file"} <= set(changed)
    assert not [line for line in changed if "/etc" in line]
    start(engine, "live", "-v", "data:/data")
    assert engine.docker("exec", "live", "cat", "/data/tree/link") == "content"
    engine.docker("exec", "live", "ln", "-s", "/etc", "/data/out")
    engine.docker("cp", str(tree / "deep" / "file"), "live:/data/out/new")  # the container's /etc, not ours
    assert engine.docker("exec", "live", "cat", "/etc/new") == "content"
    assert not Path("/etc/new").exists()
    engine.docker("export", "-o", str(tmp_path / "box.tar"), "live")
    listed = subprocess.check_output(["tar", "tf", tmp_path / "box.tar"], text=True)
    assert "etc/new\n" in listed
    engine.docker("rm", "-f", "live", "box")
    engine.docker("volume", "rm", "data")


def test_only_its_own_volumes_go_with_a_container(engine: Cluster) -> None:
    volume = engine.docker("volume", "create")
    engine.docker("run", "--rm", "-v", f"{volume}:/d", "-v", "/own", "busybox", "touch", "/d/kept")
    assert engine.docker("volume", "ls", "-q") == volume
    assert engine.docker("run", "--rm", "-v", f"{volume}:/d", "busybox", "ls", "/d") == "kept"
    shutil.rmtree(engine.playground.host("host1").data / "volumes" / volume)
    engine.docker("volume", "rm", volume)  # also when somebody has deleted its files


def test_a_read_only_volume_may_stand_in_for_etc(engine: Cluster) -> None:
    listed = engine.docker("run", "--rm", "-v", "settings:/etc:ro", "busybox", "ls", "/etc").split()
    assert {"hosts", "resolv.conf"} <= set(listed)
    engine.docker("volume", "rm", "settings")


def test_an_image_is_mounted(engine: Cluster) -> None:
    mount = "type=image,src=busybox,dst=/image"
    assert "bin" in engine.docker("run", "--rm", "--mount", mount, "busybox", "ls", "/image").split()


@pytest.fixture
def new_node(docker_command: None, archive: Path) -> Iterator[Cluster]:
    """A host with only busybox: on a shared one, other modules leave images that share its layer."""
    with playground(**ONE_HOST) as node:
        node.load(archive)
        yield node


def test_space_is_counted_and_set_free(new_node: Cluster) -> None:
    node = new_node
    script = "head -c 3000000 /dev/zero > /file; head -c 5000000 /dev/zero > /data/file"
    mounts = ("--volume", "data:/data", "--volume", "/anonymous")
    node.docker("run", "--name", "writer", *mounts, "busybox", "sh", "-c", script)
    usage = node.client("host1").df()
    (container,) = [each for each in usage["Containers"] if each["Names"] == ["/writer"]]
    assert 3_000_000 <= container["SizeRw"] < 4_000_000
    assert container["SizeRootFs"] > container["SizeRw"]
    (volume,) = [each for each in usage["Volumes"] if each["Name"] == "data"]
    assert volume["UsageData"]["RefCount"] == 1
    assert 5_000_000 <= volume["UsageData"]["Size"] < 6_000_000
    (image,) = [each for each in usage["Images"] if "busybox:latest" in each["RepoTags"]]
    assert (image["Containers"], image["SharedSize"]) == (1, 0)
    assert "writer" in node.docker("system", "df", "--verbose")
    node.docker("network", "create", "idle")
    assert "idle" in node.docker("system", "prune", "--force")
    volumes = node.client("host1").volumes  # docker before version 23 removes those with a name, too
    assert len(volumes.prune()["VolumesDeleted"]) == 1
    assert node.docker("ps", "--all", "--quiet", "--filter", "is-task=false") == ""
    assert node.docker("volume", "ls", "--quiet") == "data"  # it has a name
    assert 5_000_000 <= volumes.prune({"all": True})["SpaceReclaimed"] < 5_010_000


def test_images_leave_and_come_as_a_whole(node: Cluster, web_image: str, tmp_path: Path) -> None:
    """Saved, exported, imported with changes, pushed, and pulled elsewhere."""
    saved, files = str(tmp_path / "saved.tar"), str(tmp_path / "files.tar")
    node.docker("tag", "busybox", "spare:1")
    node.docker("save", "--output", saved, "spare:1", "busybox")
    node.docker("rmi", "spare:1")
    assert set(node.docker("load", "--input", saved).splitlines()) == {
        "Loaded image: spare:1", "Loaded image: busybox:latest",
    }  # fmt: skip
    assert "No such image" in node.refused("save", "--output", saved, "nosuch")
    node.docker("run", "--name", "source", "busybox", "sh", "-c", "echo hello > /greeting")
    node.docker("export", "--output", files, "source")
    image = f"{OPEN}/test/made:1"
    node.docker("import", "--change", 'CMD ["cat", "/greeting"]', "--message", "note", files, image)
    size = {name: node.inspect("image", name)["Size"] for name in (image, "busybox")}
    assert size[image] < 2 * size["busybox"]  # its hard links are links still
    assert "note" in node.docker("history", image)
    assert "digest: sha256:" in node.docker("push", image)
    assert node.docker("run", "--rm", image, host="host2") == "hello"
    assert (
        node.inspect("image", image)["RepoDigests"]
        == node.inspect("image", image, host="host2")["RepoDigests"]
    )
    script = "echo hello > /greeting; rm /etc/group; echo x > /data/file"
    node.docker("run", "--name", "changed", "--volume", "/data", "busybox", "sh", "-c", script)
    change = 'CMD ["sh", "-c", "cat /greeting; ls /data /etc/group"]'
    node.docker("commit", "--message", "kept", "--change", change, "changed", "spare:2")
    done = node.attempt("run", "--rm", "spare:2")
    assert done.stdout.split() == ["hello", "/data:"]
    assert "/etc/group: No such file" in done.stderr
    layers = [node.inspect("image", name)["RootFS"]["Layers"] for name in ("busybox", "spare:2")]
    assert layers[1][:-1] == layers[0]
    node.docker("rm", "changed")
    node.docker("rmi", "spare:2")
    for host in ("host1", "host2"):
        node.docker("rmi", "--force", image, host=host)
    node.docker("rmi", "spare:1")
