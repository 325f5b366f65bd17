"""A context goes from a client's folder to a node's: listing, upload, cache and layout."""

import asyncio
import os
import random
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from cluster.api.builds import Entry, check_builder
from cluster.errors import Forbidden, InvalidArgument
from cluster.objects import Quota
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND, SystemClock
from cluster.spec import Limits
from manager.api.workloads.builds import build_limits
from shoal.compose.builds import Build
from shoal.deploy import context
from shoal.deploy.building import in_order
from shoal.deploy.context import Changed, Listing, Upload, ignored_in
from worker.build.sources.context import leave_out
from worker.build.sources.file_dates import BuildQueue, Dates, redated
from worker.build.sources.stack_files import StackFiles, check_listings
from worker.build.syntax.patterns import Ignored
from worker.build.tree import digest
from worker.runtime.rootfs import opened


def folder_with(folder: Path, files: dict[str, str]) -> Path:
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("->"):
            (folder / name).symlink_to(text[2:])
        else:
            (folder / name).write_text(text)
    return folder


def listing(folder: Path, paths: Sequence[str] = ("",)) -> Listing:
    return Listing(folder, ignored_in(folder), paths)


def names(found: Listing) -> list[str]:
    return [entry.path for entry in found.entries]


def cache(place: Path, max_bytes: int = 1 << 20) -> StackFiles:
    files = StackFiles(place / "cache", SystemClock(), max_bytes)
    files.open()
    return files


def send(files: StackFiles, found: Listing, scratch: Path, step: int = 7) -> int:
    upload = Upload([found], files.missing("shop", found.entries))
    data = b"".join(iter(upload.read, b""))
    assert len(data) == upload.length
    with files.receiving("shop", scratch) as receiver:
        for at in range(0, len(data), step):
            receiver.feed(data[at : at + step])
        receiver.end()
    return upload.count


def lay_out(files: StackFiles, found: Listing, place: Path) -> bool:
    return files.lay_out("shop", found.entries, files.date("shop", "web", {"": found.entries})[""], place)


@pytest.mark.parametrize("seed", range(60))
def test_the_client_leaves_out_what_the_node_would_and_the_rest_arrives(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    paths = ("/".join([*rng.choices("ab", k=rng.randrange(4)), rng.choice("xyé")]) for _ in range(12))
    folder = folder_with(tmp_path / "in", {path: rng.choice(["", "1", "22", "->x"]) for path in paths})
    parts = ("a", "b", "x", "*", "**", "[ab]")
    rules = Ignored(
        rng.choice(["", "!"]) + "/".join(rng.choices(parts, k=rng.randint(1, 3))) for _ in range(4)
    )
    found, files = Listing(folder, rules, [""]), cache(tmp_path)
    check_listings({"": found.entries})
    send(files, found, tmp_path, rng.randint(1, 100))
    assert lay_out(files, found, tmp_path / "out")
    leave_out(folder, rules)
    assert listing(tmp_path / "out").entries == listing(folder).entries


def test_only_what_the_dockerfile_reads_is_listed_and_where_its_links_lead(tmp_path: Path) -> None:
    files = {".env": "1", "a.py": "", "src/m.py": "", "src/m.c": "", "now": "->v/2", "v/1/f": "", "v/2/f": ""}
    folder_with(tmp_path, files | {"loop": "->loop/x", "out": "->/etc/passwd"})
    assert names(listing(tmp_path, ["src/*.py"])) == ["src", "src/m.py"]
    assert names(listing(tmp_path, ["now/f"])) == ["now", "v", "v/2", "v/2/f"]
    assert names(listing(tmp_path, ["out"])) == ["out"]
    assert "loop" in names(listing(tmp_path, ["loop"]))


def test_times_do_not_count_and_modes_do(tmp_path: Path) -> None:
    before = listing(folder_with(tmp_path, {"d/f": "1"})).entries
    os.utime(tmp_path / "d/f", (1, 1))
    assert listing(tmp_path).entries == before
    (tmp_path / "d/f").chmod(0o700)
    assert listing(tmp_path).entries != before


def test_windows_has_backslashes_and_no_modes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(context, "_WINDOWS", True)
    folder_with(tmp_path, {".dockerignore": "\ufeff.d*\r\nd\\no\r\n", "d/no": "", "d/f": "", "l": "->d\\f"})
    found = listing(tmp_path).entries
    assert [(each.path, each.mode) for each in found] == [("d", 0o755), ("d/f", 0o755), ("l", 0o777)]
    assert found[2].content == "d/f"


def test_sockets_are_left_out_and_pipes_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    assert not listing(tmp_path).entries
    os.mkfifo("pipe")
    with pytest.raises(InvalidArgument, match="pipe is a pipe or a device"):
        listing(tmp_path)


@pytest.mark.parametrize(
    "change",
    [
        lambda f: f.write_text("two"),
        lambda f: f.write_text("longer"),
        lambda f: f.write_text(""),
        Path.unlink,
    ],
)
def test_a_file_that_changes_is_named(tmp_path: Path, change: Callable[[Path], object]) -> None:
    os.utime(folder_with(tmp_path, {"f": "one"}) / "f", (1, 1))
    found = listing(tmp_path)
    change(tmp_path / "f")
    for step in (Upload([found], [found.entries[0].content]).read, found.check_unchanged):
        with pytest.raises(Changed, match="f changed while"):
            step()


def test_content_travels_once_for_a_stack_and_equal_files_stay_apart(tmp_path: Path) -> None:
    folder, files = folder_with(tmp_path / "in", {"a": "1", "b": "1", "c": "2"}), cache(tmp_path)
    assert send(files, listing(folder), tmp_path) == 2
    (folder / "c").write_text("3")
    found = listing(folder)
    assert send(files, found, tmp_path) == 1
    assert len(files.missing("blog", found.entries)) == 2
    assert lay_out(files, found, tmp_path / "out")
    assert not (tmp_path / "out/a").samefile(tmp_path / "out/b")
    files.prune(0)
    assert not lay_out(files, found, tmp_path / "again")


def test_a_reverted_file_is_newer_and_earlier_trees_keep_their_dates(tmp_path: Path) -> None:
    seen, keys = [], []
    for number, text in enumerate("ABAA"):
        files = cache(tmp_path)  # as after a restart
        found = listing(folder_with(tmp_path / "in", {"v": text, "same": "1"}))
        send(files, found, tmp_path)
        place = tmp_path / str(number)
        assert lay_out(files, found, place)
        seen.append((place / "v").stat().st_mtime_ns)
        with opened(place) as root:
            keys.append((digest(root, [""]), digest(root, [""], dated=True)))
    assert seen[0] < seen[1] < seen[2] == seen[3]
    assert [(tmp_path / each / "v").stat().st_mtime_ns for each in "0123"] == seen
    assert {(tmp_path / each / "same").stat().st_mtime_ns for each in "0123"} == {seen[0]}
    assert keys[0][0] == keys[2][0]
    assert keys[0][1] != keys[2][1] == keys[3][1]


@pytest.mark.parametrize(
    ("builds", "date"),
    [
        ("web:v=A web:w=A,v=B web:v=A,w=B", 2),  # swapped
        ("web:v=A web:w=A web:v=A", 2),  # removed, and back
        ("web:v=A api:v=B web:v=A", 2),  # services share cache mounts
        ("web:v=A api:w=B web:v=A", 0),
        ("web:v=A api:v=A web:v=A", 0),
    ],
)
def test_a_date_lasts_as_long_as_the_content_of_its_path(builds: str, date: int) -> None:
    dates: Dates = {}
    for now, build in enumerate(builds.split()):
        service, files = build.split(":")
        entries = [Entry(each[0], "file", 0o644, 1, each[2]) for each in files.split(",")]
        dates = redated(dates, service, {"": entries}, now)
    assert dates[""]["v"].date == date


def test_a_build_with_cache_mounts_begins_in_a_later_second_than_the_last_one_ended() -> None:
    class Time(SystemClock):
        at = 10 * SECOND

        def now(self) -> int:
            return self.at

        async def sleep(self, nanoseconds: int) -> None:
            await asyncio.sleep(0)
            self.at += max(0, nanoseconds)

    clock, starts = Time(), []
    queue = BuildQueue(clock)

    async def build(cache_mounts: bool) -> None:
        async with queue.turn("shop", cache_mounts=cache_mounts):
            starts.append(clock.now() / SECOND)
            await clock.sleep(SECOND // 4)

    async def together() -> None:
        await asyncio.gather(build(True), build(False), build(True))

    asyncio.run(together())
    assert starts == [10, 10.25, 11]


def test_the_cache_is_bounded_and_keeps_no_wrong_content(tmp_path: Path) -> None:
    files, folder = cache(tmp_path, 10), folder_with(tmp_path / "in", {name: name * 4 for name in "abc"})
    for name in "abc":
        send(files, listing(folder, [name]), tmp_path)
    assert len(files.missing("shop", listing(folder).entries)) == 1
    found = listing(folder, ["a"])
    data = Upload([found], [found.entries[0].content]).read()
    with pytest.raises(InvalidArgument, match="changed"), files.receiving("blog", tmp_path) as receiver:
        receiver.feed(data[:-1] + b"!")
    assert files.missing("blog", found.entries)


@pytest.mark.parametrize("path", ["..", "../x", "/x", "d/../x", "link/x", "d", "d/", "", "none/x", "a\0"])
def test_a_listing_stays_in_its_tree(path: str) -> None:
    good = [Entry("d", "directory", 0o755), Entry("link", "link", 0o777, content="d")]
    check_listings({"": good})
    with pytest.raises(InvalidArgument, match="is invalid"):
        check_listings({"": [*good, Entry(path, "directory", 0o755)]})


def test_equal_builds_are_one_and_come_after_those_they_use(tmp_path: Path) -> None:
    app = Build(tmp_path, additional_contexts={"base": "service:base"})
    assert in_order({"web": app, "base": Build(tmp_path), "jobs": app}) == [["base"], ["web", "jobs"]]
    with pytest.raises(InvalidArgument, match="base → base"):
        in_order({"base": app})
    with pytest.raises(InvalidArgument, match="there is no such service with a `build` section"):
        in_order({"web": app})


def test_a_deployer_builds_for_its_stack_within_its_quota() -> None:
    ann = Caller("ann", UserRole.DEPLOYER, ("shop",))
    check_builder(ann, "shop")
    for caller, stack in ((ann, "blog"), (Caller("eve", UserRole.VIEWER), "shop")):
        with pytest.raises(Forbidden):
            check_builder(caller, stack)
    with pytest.raises(InvalidArgument):
        check_builder(Caller(), "..")
    quota = Quota(stack="shop", memory_bytes=8, default_limits=Limits(nano_cpus=2, memory_bytes=1, pids=3))
    assert build_limits(quota) == Limits(nano_cpus=2, memory_bytes=8, pids=3)
    with pytest.raises(Forbidden):
        build_limits(Quota(stack="shop", tasks=0))
