"""An empty directory at a volume's subpath is filled from the image, and nothing else is touched."""

from pathlib import Path

import pytest

from worker.model.container import ContainerConfig, MountKind, MountPoint
from worker.runtime import rootfs
from worker.runtime.mounts.copy_up import fill_volumes


@pytest.mark.parametrize("subpath", ["empty", "used", "used/own", "out", "missing"])
def test_only_an_empty_directory_in_the_volume_is_filled(tmp_path: Path, subpath: str) -> None:
    for folder in ("image/data", "volume/empty", "volume/used", "outside"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "image/data/seed").touch()
    (tmp_path / "volume/used/own").touch()
    (tmp_path / "volume/out").symlink_to("../outside")
    before = set(tmp_path.rglob("*"))
    point = MountPoint(
        kind=MountKind.VOLUME, target="/data", source=tmp_path / "volume", copy_up=True, subpath=subpath
    )
    with rootfs.opened(tmp_path / "image") as root:
        fill_volumes(ContainerConfig(id="c", name="c", args=("sh",), layers=(), mounts=(point,)), root)
    assert set(tmp_path.rglob("*")) - before == (
        {tmp_path / "volume/empty/seed"} if subpath == "empty" else set()
    )
