"""Containers with a user namespace: whose files they see and make, inside and on the node."""

import io
import os
import struct
import tarfile
from collections.abc import AsyncIterator
from itertools import takewhile
from pathlib import Path
from tempfile import gettempdir

import pytest

from cluster.errors import Unavailable
from netplane.kernel import netns
from tests.host.runtime.containers import run, volume
from tests.support.runtime_conformance import MakeConfig
from worker import syscalls
from worker.containers import archive
from worker.model.container import InMemoryFile, MountKind, MountPoint
from worker.model.id_map import IdMap, Range
from worker.runtime.mounts import idmapped
from worker.runtime.oci import OCIRuntime

pytestmark = pytest.mark.host

FIRST = 300_000
CAPABILITY = struct.pack("<5I", 2 << 24 | 1, 1 << 13, 0, 0, 0)
"""CAP_NET_RAW, as `setcap` writes it on a machine."""
IDS = IdMap((Range(0, FIRST, 65536),), (Range(0, FIRST, 65536),))


@pytest.fixture
async def mapped(runtime: OCIRuntime, tmp_path: Path) -> AsyncIterator[dict[str, object]]:
    """What makes a container one with a user namespace, and a network that its root rules."""
    for folder in takewhile(lambda each: each != Path(gettempdir()), (tmp_path, *tmp_path.parents)):
        folder.chmod(0o711)
    path = tmp_path / "network"
    owner = await runtime.user_namespace(IDS)
    assert owner is not None
    await netns.in_thread(lambda: os.close(netns.make_namespace(path, owner.path)))
    yield {"ids": IDS, "netns": path}
    netns.remove_namespace(path)


async def test_root_of_a_container_is_nobody_special_on_the_node(
    runtime: OCIRuntime, config: MakeConfig, mapped: dict[str, object], layer: Path, tmp_path: Path
) -> None:
    second = tmp_path / "second"
    second.mkdir()
    host = tmp_path / "of-the-host"
    host.mkdir()
    mounts = (
        volume(tmp_path / "data", "/data"),
        MountPoint(kind=MountKind.BIND, target="/host", source=host),
        MountPoint(kind=MountKind.IMAGE, target="/image", layers=(layer, second)),
        MountPoint(kind=MountKind.TMPFS, target="/memory"),
    )
    files = (InMemoryFile(target="/run/secrets/mine", data=b"secret\n", uid=7, gid=8, mode=0o400),)
    script = (
        "id -u; cat /proc/self/uid_map; touch /made /data/made /memory/made; chown 7:8 /data/made;"
        "touch /host/made 2>&1 | grep -o denied; echo text > /dev/stdout;"
        "stat -c '%n %u:%g' / /made /data /data/made /host /image/bin /memory/made /run/secrets/mine"
        " /etc/hosts /etc/hostname /etc/resolv.conf /dev/shm /dev/pts; echo 192.0.2.1 more >> /etc/hosts"
    )
    said = (await run(runtime, config, "sh", "-c", script, mounts=mounts, files=files, **mapped)).splitlines()
    assert said[:1] + said[1].split() + said[2:4] == ["0", "0", str(FIRST), "65536", "denied", "text"]
    assert dict(line.split() for line in said[4:]) == {
        **dict.fromkeys(("/", "/made", "/data", "/image/bin", "/memory/made", "/dev/shm", "/dev/pts"), "0:0"),
        **dict.fromkeys(("/etc/hosts", "/etc/hostname", "/etc/resolv.conf"), "0:0"),
        "/data/made": "7:8",
        "/run/secrets/mine": "7:8",
        "/host": "65534:65534",
    }
    made = runtime.upper(runtime.list()[0][0].id) / "made"
    owners = {path: (path.stat().st_uid, path.stat().st_gid) for path in (made, tmp_path / "data" / "made")}
    assert owners == {made: (0, 0), tmp_path / "data" / "made": (7, 8)}


async def test_files_are_copied_into_and_out_of_a_running_container(
    runtime: OCIRuntime, config: MakeConfig, mapped: dict[str, object], layer: Path, tmp_path: Path
) -> None:
    first = tmp_path / "first"
    first.mkdir()
    (first / "tool").write_text("a tool\n")
    os.chown(first / "tool", 5, 6)
    os.setxattr(first / "tool", "security.capability", CAPABILITY)
    made = config("sleep", "1000", layers=(layer, first), **mapped)
    await runtime.create(made)
    await runtime.start_container(made.id)
    written = bytearray()
    with runtime.opened_root(made.id) as root:
        archive.write_tar(root, "/tool", written.extend)
        archive.extract(root, "/data", io.BytesIO(bytes(written)).read, archive.Extraction())
    with tarfile.open(fileobj=io.BytesIO(bytes(written))) as tar:
        member = tar.getmember("tool")
        capability = member.pax_headers["SCHILY.xattr.security.capability"]
    assert (member.uid, member.gid) == (5, 6)
    assert capability.encode("utf-8", "surrogateescape") == CAPABILITY
    copy = runtime.upper(made.id) / "data" / "tool"
    assert (copy.stat().st_uid, copy.stat().st_gid, copy.read_text()) == (5, 6, "a tool\n")
    assert os.getxattr(copy, "security.capability") == CAPABILITY
    seen = await runtime.exec(made.id, ["stat", "-c", "%u:%g", "/data/tool"])
    assert seen.output == b"5:6\n"


async def test_what_a_machine_lacks_is_said(
    runtime: OCIRuntime, mapped: dict[str, object], tmp_path: Path
) -> None:
    await runtime.check_ids(IDS)
    tmp_path.chmod(0o700)
    with pytest.raises(Unavailable, match=f"can't pass {tmp_path}: run `chmod"):
        await runtime.check_ids(IDS)
    namespace = await runtime.user_namespace(IDS)
    assert namespace is not None
    simple = tmp_path / "simple"
    simple.mkdir()
    syscalls.mount("ramfs", str(simple), "ramfs")
    try:
        with pytest.raises(Unavailable, match="file system that can map ids"):
            idmapped.check(simple, namespace)
        assert list(simple.iterdir()) == []
    finally:
        syscalls.unmount(str(simple))
