"""Where the mounts of a command are."""

import asyncio
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from worker.build.cache_mounts import CacheMounts, CacheUse
from worker.build.files import Tree
from worker.build.mounting import MountProvider
from worker.build.options import BuildClient
from worker.build.syntax.dockerfile import read
from worker.build.syntax.run_mounts import mounts_of
from worker.build.workspace import Workspaces
from worker.images.changes import Expander


def targets(tmp_path: Path, flags: str, working_dir: str) -> list[str]:
    """The places of the mounts that a RUN has asked for."""

    async def found() -> list[str]:
        instruction = read(f"RUN {flags} true").instructions[0]
        asked = [(mount, Tree(folder=tmp_path)) for mount in mounts_of(instruction, Expander({}))]
        mounting = MountProvider(Workspaces(tmp_path / "work"), tmp_path / "caches")
        mounting.open()
        async with mounting.mounted(asked, (), working_dir, BuildClient()) as mounted:
            return [mount.target for mount in mounted.mounts]

    return asyncio.run(found())


def test_files_without_a_target_are_in_the_working_directory(tmp_path: Path) -> None:
    flags = "--mount=ro --mount=type=cache,target=sub --mount=type=tmpfs,target=/else"
    assert targets(tmp_path, flags, "/here") == ["/here", "/here/sub", "/else"]


def test_nothing_is_mounted_on_the_root(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match='invalid mount target "/"'):
        targets(tmp_path, "--mount=type=tmpfs", "/")


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ("type=secret,id=a,source=b", "both source and id"),
        ("type=secret,id=a,from=b", "should not have a from"),
        ("type=ssh,source=b", "does not support source"),
        ("type=cache,target=/c,sharing=some", "unsupported sharing value"),
        ("type=cache,target=/c,uid=-1", "invalid value -1 for uid"),
        ("type=tmpfs,target=/c,mode=700", "unexpected key 'mode'"),
    ],
)
def test_options_that_cannot_be_honoured_are_refused(tmp_path: Path, options: str, why: str) -> None:
    with pytest.raises(InvalidArgument, match=why):
        targets(tmp_path, f"--mount={options}", "/")


@pytest.mark.parametrize(
    ("first", "second", "emptied", "outcome"),
    [
        ("shared", "shared", None, "same"),
        ("shared", "private", None, "other"),
        ("private", "private", None, "other"),
        ("shared", "locked", None, "waits"),
        ("locked", "shared", None, "waits"),
        ("locked", "locked", None, "waits"),
        ("shared", "shared", set(), "waits"),
    ],
)
async def test_two_commands_with_one_cache(
    tmp_path: Path, first: str, second: str, emptied: set[str] | None, outcome: str
) -> None:
    caches, events = CacheMounts(tmp_path), []

    async def use() -> Path:
        async with caches.lent({"c": CacheUse(second, Path.touch)}, emptied) as places:
            events.append("second")
            return places["c"]

    async with caches.lent({"c": CacheUse(first, Path.touch)}) as places:
        other = asyncio.create_task(use())
        await asyncio.wait([other], timeout=0.05 if outcome == "waits" else None)
        caches.prune(0)
        assert places["c"].exists()
        events.append("first")
    assert (await other == places["c"]) == (outcome != "other")
    assert events == (["first", "second"] if outcome == "waits" else ["second", "first"])
