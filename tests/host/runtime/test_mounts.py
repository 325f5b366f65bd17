"""Every kind of mount, looked at from inside a container and from the node."""

import asyncio
import io
import os
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from tests.host.runtime.conftest import Node
from tests.host.runtime.containers import run, volume
from tests.support.runtime_conformance import MakeConfig
from worker import syscalls
from worker.build.workspace import Workspaces
from worker.containers import archive
from worker.model.container import MountKind, MountPoint
from worker.runtime.launch import ContainerStartFailed
from worker.runtime.mounts.filesystems import unmount_volume
from worker.runtime.oci import OCIRuntime
from worker.runtime.rootfs import Root

pytestmark = pytest.mark.host


async def test_images_and_directories_inside_volumes(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, tmp_path: Path
) -> None:
    data, second = tmp_path / "data", tmp_path / "second"
    (data / "sub" / "deep").mkdir(parents=True)
    (data / "sub" / "file").write_text("kept\n")
    (second / "etc").mkdir(parents=True)
    (second / "etc" / "group").write_text("second\n")
    (second / "tool").write_text("a tool\n")
    mounts = (
        MountPoint(kind=MountKind.IMAGE, target="/image", layers=(layer, second)),
        MountPoint(kind=MountKind.IMAGE, target="/single", layers=(layer,)),
        MountPoint(kind=MountKind.IMAGE, target="/data/part", layers=(layer, second), subpath="etc"),
        volume(data, "/volume", subpath="sub"),
        volume(data, "/one", subpath="sub/file"),
    )
    script = (
        "cat /image/tool /image/etc/group /single/data/from-image /data/part/group /volume/file /one;"
        "for place in /image /single /data/part; do touch $place/x 2>/dev/null && echo written; done;"
        "echo new > /volume/deep/answer; echo more >> /one; grep -c alice /data/part/passwd"
    )
    text = await run(runtime, config, "sh", "-c", script, mounts=mounts)
    assert text.splitlines() == ["a tool", "second", "image", "second", "kept", "kept", "1"]
    assert (data / "sub" / "deep" / "answer").read_text() == "new\n"
    assert (data / "sub" / "file").read_text() == "kept\nmore\n"
    assert not (layer / "x").exists()
    for config_, _ in runtime.list():
        await runtime.remove(config_.id)
    assert (data / "sub" / "file").exists()
    assert (layer / "bin" / "busybox").exists()


async def test_shared_memory_of_the_node(runtime: OCIRuntime, config: MakeConfig) -> None:
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as shared:
        look = ("sh", "-c", f"ls /dev/shm | grep -c {Path(shared.name).name}; true")
        assert await run(runtime, config, *look, namespaces={"ipc": "host"}) == "1\n"
        assert await run(runtime, config, *look) == "0\n"


async def test_shared_memory_of_another_container(runtime: OCIRuntime, config: MakeConfig) -> None:
    other = config("sh", "-c", "echo hello >/dev/shm/said; sleep 1000")
    await runtime.create(other)
    await runtime.start_container(other.id)
    while (await runtime.exec(other.id, ["test", "-s", "/dev/shm/said"])).exit_code:
        await asyncio.sleep(0.02)
    ipc = f"/proc/{runtime.get(other.id)[1].pid}/ns/ipc"
    answer = ("sh", "-c", "cat /dev/shm/said; echo answer >/dev/shm/answered")
    assert await run(runtime, config, *answer, namespaces={"ipc": ipc}) == "hello\n"
    assert (await runtime.exec(other.id, ["test", "-s", "/dev/shm/answered"])).exit_code == 0


async def test_the_list_of_mounts_and_the_files_of_names(
    runtime: OCIRuntime, config: MakeConfig, node: Node
) -> None:
    text = await run(runtime, config, "sh", "-c", "readlink /etc/mtab; grep -c ' / ' /etc/mtab")
    assert text.splitlines() == ["/proc/mounts", "1"]
    (upper,) = node.root.glob("**/upper")
    modes = {
        name: (upper / "etc" / name).stat().st_mode & 0o777 for name in ("hostname", "hosts", "resolv.conf")
    }
    assert modes == dict.fromkeys(modes, 0o755)


@pytest.mark.parametrize("subpath", ["out", "../x", "missing", "loop"])
async def test_a_subpath_stays_in_its_volume(
    runtime: OCIRuntime, config: MakeConfig, tmp_path: Path, subpath: str
) -> None:
    data = tmp_path / "data"
    data.mkdir()
    (data / "out").symlink_to("/etc")
    (data / "loop").symlink_to("loop")
    made = config("true", mounts=(volume(data, "/v", subpath=subpath),))
    await runtime.create(made)
    with pytest.raises(InvalidArgument, match=r"subpath|cannot access path"):
        await runtime.start_container(made.id)
    assert not (runtime.rootfs(made.id).parent).exists()


async def test_a_file_with_two_names_is_copied_once(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, tmp_path: Path
) -> None:
    image = tmp_path / "image"
    (image / "srv" / "deep").mkdir(parents=True)
    (image / "srv" / "one").write_text("text\n")
    (image / "srv" / "deep" / "two").hardlink_to(image / "srv" / "one")
    data = volume(tmp_path / "data", "/srv", copy_up=True)
    script = "cat /srv/deep/two; stat -c %h /srv/one"
    text = await run(runtime, config, "sh", "-c", script, layers=(layer, image), mounts=(data,))
    assert text.split() == ["text", "2"]


async def test_file_systems_behind_volumes(runtime: OCIRuntime, config: MakeConfig, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (elsewhere / "seen").write_text("bound\n")
    shared, bound = tmp_path / "shared", tmp_path / "bound"
    tmpfs = {"type": "tmpfs", "device": "tmpfs", "o": "size=1m,mode=700,noexec"}
    bind = {"type": "none", "device": str(elsewhere), "o": "bind,ro"}
    mounts = (
        volume(shared, "/data", options_of_volume=tmpfs, copy_up=True),
        volume(bound, "/bound", options_of_volume=bind),
    )
    script = "cat /data/*; df -k /data | tail -1 | awk '{print $2}'; grep ' /data ' /proc/mounts;"
    try:
        text = await run(
            runtime, config, "sh", "-c",
            script + "cat /bound/seen; touch /bound/x 2>&1; echo one > /data/one", mounts=mounts,
        )  # fmt: skip
        assert text.split()[:2] == ["image", "1024"]
        assert "/data tmpfs rw,noexec" in text
        assert "\nbound\n" in text
        assert "Read-only" in text
        text = await run(runtime, config, "cat", "/data/one", mounts=mounts)
        assert text == "one\n"  # a second container sees the same file system
    finally:
        unmount_volume(shared)
        unmount_volume(bound)
    assert list(shared.iterdir()) == []
    assert (elsewhere / "seen").exists()
    broken = config(
        "true", mounts=(volume(tmp_path / "b", "/b", options_of_volume=tmpfs | {"type": "nosuch"}),)
    )
    await runtime.create(broken)
    with pytest.raises(ContainerStartFailed, match="error while mounting volume 'b'"):
        await runtime.start_container(broken.id)


async def test_files_of_a_container_that_does_not_run(
    runtime: OCIRuntime, config: MakeConfig, tmp_path: Path
) -> None:
    """`docker cp` meets the mounts as they are in the container."""
    data, fixed, far = tmp_path / "data", tmp_path / "fixed", tmp_path / "far"
    (data / "sub").mkdir(parents=True)
    made = config(
        "true",
        cwd="/srv/place",
        mounts=(
            volume(data, "/volume", subpath="sub"),
            volume(fixed, "/fixed", read_only=True),
            volume(far, "/far", options_of_volume={"type": "tmpfs", "device": "tmpfs"}),
        ),
    )
    await runtime.create(made)
    try:
        with runtime.opened_root(made.id) as root:
            assert root.is_directory("/srv/place")
            for name in ("volume", "far"):
                root.make_directories(f"/{name}/written")
            with pytest.raises(OSError, match="Read-only"):
                root.make_directories("/fixed/written")
        assert (data / "sub" / "written").is_dir()
        assert (far / "written").is_dir()
    finally:
        unmount_volume(far)
    assert list(far.iterdir()) == []  # it went to the file system behind the volume
    assert [path.name for path in data.iterdir()] == ["sub"]
    missing = config("true", mounts=(volume(data, "/volume", subpath="no"),))
    await runtime.create(missing)
    with pytest.raises(InvalidArgument, match="cannot access path"), runtime.opened_root(missing.id):
        pass


@pytest.mark.parametrize("runs", [False, True])
async def test_what_copies_into_a_container_may_write_to(
    runtime: OCIRuntime, config: MakeConfig, tmp_path: Path, runs: bool
) -> None:
    """What is mounted at a place decides, by whatever name one gets there."""
    data, fixed = tmp_path / "data", tmp_path / "fixed"
    data.mkdir()
    fixed.mkdir()
    made = config(
        "sleep",
        "1000",
        read_only=True,
        mounts=(volume(data, "/link/volume"), volume(fixed, "/fixed", read_only=True)),
    )
    await runtime.create(made)
    (runtime.upper(made.id) / "link").symlink_to("/srv")
    (runtime.upper(made.id) / "srv").mkdir(exist_ok=True)
    if runs:
        await runtime.start_container(made.id)

    def copy(root: Root, place: str) -> None:
        nothing = io.BytesIO(bytes(2 * tarfile.BLOCKSIZE))
        archive.extract(root, place, nothing.read, archive.Extraction())

    with runtime.opened_root(made.id) as root:
        for place in ("/link/volume", "/srv/volume"):
            copy(root, place)
        for place, words in (("/srv", "container rootfs"), ("/fixed", "mounted volume")):
            with pytest.raises(InvalidArgument, match=f"{words} is marked read-only"):
                copy(root, place)


async def test_a_copy_stays_in_the_volume_when_the_container_exits_meanwhile(
    runtime: OCIRuntime, config: MakeConfig, tmp_path: Path
) -> None:
    data = tmp_path / "data"
    data.mkdir()
    (data / "old").write_text("old")
    made = config("sleep", "1000", mounts=(volume(data, "/volume"),))
    await runtime.create(made)
    await runtime.start_container(made.id)
    sent = io.BytesIO()
    with tarfile.open(fileobj=sent, mode="w") as packed:
        packed.addfile(tarfile.TarInfo("new"))

    with runtime.opened_root(made.id) as root:
        await runtime.stop(made.id, 0)
        archive.extract(root, "/volume", io.BytesIO(sent.getvalue()).read, archive.Extraction())
        assert sorted(path.name for path in data.iterdir()) == ["new", "old"]
        assert archive.path_stat(root, "/volume/old").size == 3


@pytest.fixture
def shared_mount(tmp_path: Path, mount_namespace: None) -> Iterator[Path]:
    """A directory that is a mount of its own, shared with other namespaces."""
    place = tmp_path / "shared"
    place.mkdir()
    syscalls.mount("tmpfs", str(place), "tmpfs")
    syscalls.mount("", str(place), "", 1 << 20)  # MS_SHARED
    yield place
    while syscalls.unmount(str(place)):
        pass


async def test_propagation(runtime: OCIRuntime, config: MakeConfig, shared_mount: Path) -> None:
    (shared_mount / "inside").mkdir()
    (shared_mount / "outside").mkdir()

    def bind(propagation: str) -> MountPoint:
        return MountPoint(kind=MountKind.BIND, target="/m", source=shared_mount, propagation=propagation)

    seen = {}
    for propagation in ("rprivate", "rslave", "rshared"):
        made = config("sleep", "1000", mounts=(bind(propagation),), cap_add=("SYS_ADMIN",))
        await runtime.create(made)
        await runtime.start_container(made.id)
        syscalls.mount("tmpfs", str(shared_mount / "outside"), "tmpfs")
        inward = await runtime.exec(made.id, ["grep", "-c", " /m/outside ", "/proc/self/mounts"])
        await runtime.exec(made.id, ["mount", "-t", "tmpfs", "tmpfs", "/m/inside"])
        outward = str(shared_mount / "inside") in Path("/proc/thread-self/mounts").read_text()
        seen[propagation] = (inward.output.strip(), outward)
        await runtime.remove(made.id, force=True)
        for name in ("inside", "outside"):
            while syscalls.unmount(str(shared_mount / name)):
                pass
    assert seen == {"rprivate": (b"0", False), "rslave": (b"1", False), "rshared": (b"1", True)}


async def test_recursion_and_read_only(runtime: OCIRuntime, config: MakeConfig, shared_mount: Path) -> None:
    below = shared_mount / "below"
    below.mkdir()
    syscalls.mount("tmpfs", str(below), "tmpfs")
    (below / "file").touch()

    async def tried(**fields: object) -> str:
        point = MountPoint(kind=MountKind.BIND, target="/m", source=shared_mount, **fields)  # type: ignore[arg-type]
        script = (
            "ls /m/below; touch /m/a 2>/dev/null && echo top;"
            "touch /m/below/b 2>/dev/null && echo deep; rm -f /m/below/b"
        )
        return " ".join((await run(runtime, config, "sh", "-c", script, mounts=(point,))).split())

    try:
        assert await tried() == "file top deep"
        assert await tried(recursive=False) == "top deep"
        assert await tried(read_only=True) == "file"
        assert await tried(read_only=True, read_only_recursive=False) == "file deep"
    finally:
        while syscalls.unmount(str(below)):
            pass
    assert subprocess.run(["findmnt", "-n", str(below)], capture_output=True, check=False).returncode != 0


def test_the_mounts_of_a_dead_build_are_swept_and_no_others(layer: Path, tmp_path: Path) -> None:
    node = Workspaces(tmp_path / "work")
    node.open()
    dead, living = (Workspaces(tmp_path / "work", name) for name in ("build-1", "build-2"))
    with dead.changing([layer]) as left, living.changing([layer]) as used:
        assert os.path.ismount(left)
        node.sweep("build-1")
        assert os.path.ismount(left) is False
        assert os.path.ismount(used) is True
