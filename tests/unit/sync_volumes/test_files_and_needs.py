"""A copy's files are never overwritten or half there, and DRBD's helper is taken from nobody."""

from pathlib import Path

import pytest

from cluster.errors import Unavailable
from cluster.objects.replicated_volume import SetAside
from worker.sync_volumes import devices, needs, set_aside

MIB = 1 << 20


def test_files_count_once_finished_and_only_grow(tmp_path: Path) -> None:
    files = devices.Files(tmp_path / "v")
    files.begin(MIB)
    assert files.room() == 0
    files.finish()
    files.extend(2 * MIB - 1)
    files.extend(MIB)
    assert files.room() == 2 * MIB
    with pytest.raises(FileExistsError):
        files.begin(MIB)


def test_what_is_set_aside_outlasts_the_copy(tmp_path: Path) -> None:
    files = devices.Files(tmp_path)
    files.data.write_bytes(b"mine")
    files.set_aside(SetAside(id="a"))
    assert files.room() == 0
    files.data.write_bytes(b"other")
    with pytest.raises(FileExistsError):
        files.set_aside(SetAside(id="a"))
    files.remove()
    assert [(each.id, each.size) for each in files.asides()] == [("a", 4)]
    assert (tmp_path / "aside/a/data.img").read_bytes() == b"mine"


@pytest.mark.parametrize(("flags", "incomplete"), [(0x00, True), (0x08, True), (0x01, False), (0x11, False)])
def test_half_a_copy_is_set_aside_as_such(tmp_path: Path, flags: int, incomplete: bool) -> None:
    files = devices.Files(tmp_path)
    files.data.write_bytes(b"mine")
    files.metadata.write_bytes(bytes(56) + flags.to_bytes(4) + bytes.fromhex("8374026c") + bytes(4032))
    files.set_aside(SetAside(id="a"))
    (image,) = set_aside.images(tmp_path)
    assert set_aside.incomplete(image) is files.asides()[0].incomplete is incomplete
    if incomplete:
        set_aside.unpack(image)
        assert sorted(each.name for each in image.parent.iterdir()) == ["data.img", "record.json"]


def node(root: Path, helper: str = "drbdadm", resources: str = "", version: str = "8.4.11") -> Path:
    """Make what `needs` looks at; return the file of the module's parameter."""
    parameter = "sys/module/drbd/parameters/usermode_helper"
    for name, text in {
        "dev/loop-control": "",
        "proc/drbd": f"version: {version} (api:1/proto:86-101)\n",
        parameter: f"{root / helper}\n",
        helper: f"#!/bin/sh\necho {resources}\n",
    }.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (root / helper).chmod(0o700)
    return root / parameter


def test_an_unused_helper_is_disabled_only_for_a_volume(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(needs, "find", lambda name: name)
    parameter = node(tmp_path)
    assert needs.lacking(tmp_path) == ""
    assert "drbdadm" in parameter.read_text()
    needs.disable_helper(tmp_path)
    assert parameter.read_text() == "disabled"
    assert needs.lacking(tmp_path) == ""
    node(tmp_path, version="9.2.8")
    assert "DRBD 9.2.8" in needs.lacking(tmp_path)


@pytest.mark.parametrize(("helper", "resources"), [("drbdadm", "r0"), ("own", "")])
def test_a_helper_that_others_need_stays(tmp_path: Path, helper: str, resources: str) -> None:
    parameter = node(tmp_path, helper, resources)
    with pytest.raises(Unavailable, match="usermode_helper=disabled"):
        needs.disable_helper(tmp_path)
    assert helper in parameter.read_text()


@pytest.mark.parametrize(("last", "kept"), [(b"", 0), (b"\0", 0), (b"x", 1)])
def test_a_copy_without_any_data_is_not_set_aside(tmp_path: Path, last: bytes, kept: int) -> None:
    files = devices.Files(tmp_path)
    files.begin(8 * MIB)
    files.finish()
    with files.data.open("r+b") as file:
        file.seek(8 * MIB - 1)
        file.write(last)
    files.set_aside(SetAside(id="a"))
    assert (files.room(), len(files.asides())) == (0, kept)


@pytest.mark.parametrize(("folder", "kept"), [("", False), ("lost+found", False), ("lost+found/1", True)])
def test_an_unpacked_copy_without_files_goes(tmp_path: Path, folder: str, kept: bool) -> None:
    files = devices.Files(tmp_path)
    files.data.write_bytes(b"a file system")
    files.set_aside(SetAside(id="a"))
    (image,) = set_aside.images(tmp_path)
    (image.with_name("_data") / folder).mkdir(parents=True)
    set_aside.unpack(image)
    assert image.parent.exists() is kept
