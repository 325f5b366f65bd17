"""`shoal cp` follows docker's rules, and what a task sends stays in its target."""

import tarfile
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument, ShoalError
from shoal.commands.tasks.cp import Side, goes_inside, split
from shoal.commands.tasks.forward import Forward, parse
from shoal.commands.tasks.unpacking import BadArchive, parts_below
from tests.unit.tunnels.tars import Entry, tar_of, unpacked

TOP: Entry = ("top", tarfile.DIRTYPE, "")


@pytest.mark.parametrize(
    "entries",
    [
        [("top/../beside", tarfile.REGTYPE, "x")],
        [("beside", tarfile.REGTYPE, "x")],
        [("top/out", tarfile.SYMTYPE, ".."), ("top/out/beside", tarfile.REGTYPE, "x")],
        [("top/out", tarfile.SYMTYPE, ".."), ("top/out", tarfile.DIRTYPE, "")],
        [("top/hard", tarfile.LNKTYPE, "top/../beside")],
        [("top/out", tarfile.SYMTYPE, "../beside"), ("top/hard", tarfile.LNKTYPE, "top/out")],
        [("top", tarfile.SYMTYPE, ".")],
    ],
)
def test_nothing_outside_the_target_is_touched(tmp_path: Path, entries: list[Entry]) -> None:
    (tmp_path / "beside").write_text("mine")
    with pytest.raises(BadArchive):
        unpacked(tar_of(TOP, *entries), tmp_path / "target")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["beside", "target"]
    assert ((tmp_path / "beside").read_text(), (tmp_path / "beside").stat().st_nlink) == ("mine", 1)


def test_a_file_replaces_a_link_and_has_no_setuid_bit(tmp_path: Path) -> None:
    (tmp_path / "beside").write_text("mine")
    link, file = ("top/a", tarfile.SYMTYPE, "../beside"), ("top/a", tarfile.REGTYPE, "new")
    notes = unpacked(tar_of(TOP, link, file, ("top/null", tarfile.CHRTYPE, "")), tmp_path / "target")
    assert (tmp_path / "beside").read_text() == "mine"
    assert (tmp_path / "target" / "a").lstat().st_mode == 0o100755
    assert notes == ["top/null is a device or a pipe, and is left out"]


def test_half_a_file_leaves_the_old_one(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("old")
    with pytest.raises(BadArchive):
        unpacked(tar_of(("top", tarfile.REGTYPE, "x" * 5000))[:3000], tmp_path / "file")
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {"file": "old"}


@pytest.mark.parametrize("name", ["top/..\\x", "top/C:x", "top/nul.txt", "top/.. "])
def test_names_that_mean_more_on_windows_are_refused_there(name: str) -> None:
    assert parts_below(name, "top", windows=False) == [name[4:]]
    with pytest.raises(BadArchive):
        parts_below(name, "top", windows=True)


@pytest.mark.parametrize(
    ("source", "destination", "outcome"),
    [
        (Side("a", "f"), Side("b", "-"), False),
        (Side("a", "f"), Side("b/", "-"), "there is no directory b/"),
        (Side("a", "f"), Side("b", "f"), False),
        (Side("a", "f"), Side("b", "d"), True),
        (Side("a", "d"), Side("b/", "-"), False),
        (Side("a", "d"), Side("b", "f"), "can't copy the directory a to the file b"),
        (Side("a/", "d"), Side("b", "d"), True),
        (Side("a/.", "d"), Side("b", "d"), False),
    ],
)
def test_the_rules_are_those_of_docker_cp(source: Side, destination: Side, outcome: bool | str) -> None:
    if isinstance(outcome, bool):
        assert goes_inside(source, destination) is outcome
    else:
        with pytest.raises(ShoalError, match=outcome):
            goes_inside(source, destination)


def test_a_colon_names_a_task_unless_the_path_is_local() -> None:
    assert split("web.2:/a:b") == ("web.2", "/a:b")
    assert [split(each)[0] for each in ("./a:b", "/a:b", "a/b:c", "a", "-")] == [""] * 5


def test_a_forward_is_on_loopback_unless_it_names_an_address() -> None:
    assert parse("5432:db.1:5433") == Forward("127.0.0.1", 5432, "db.1", 5433)
    assert parse("[::1]:0:db:80") == Forward("::1", 0, "db", 80)
    for wrong in ("db:80", ":1:db:80", "1:db:0", "70000:db:80", "1:db:80/udp", "²:db:80"):
        with pytest.raises(InvalidArgument):
            parse(wrong)
