"""COPY and ADD: what lands where, and what tells one set of files from another."""

import io
import os
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from worker.build import tree
from worker.build.copying import CopyOptions, copy
from worker.build.syntax.modes import of_folders, parse
from worker.build.syntax.patterns import Ignored
from worker.runtime.rootfs import Root, opened

OWN = (os.getuid(), os.getgid())


class Place:
    """A context with some files, and a root file system with some folders."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.context, self.made = directory / "context", directory / "made"
        for path, text in {"a.txt": "a", "b.txt": "b", "dir/x": "x", "dir/sub/y": "y"}.items():
            (self.context / path).parent.mkdir(parents=True, exist_ok=True)
            (self.context / path).write_text(text)
        (self.context / "dir/link").symlink_to("/etc/passwd")
        (self.context / "dir/x").chmod(0o751)
        os.utime(self.context / "a.txt", ns=(1, 10**18))
        (self.made / "app").mkdir(parents=True)
        (self.made / "lib").symlink_to("/app")
        self.source: Root = stack.enter_context(opened(self.context))
        self.target: Root = stack.enter_context(opened(self.made))

    def copy(self, *words: str, how: CopyOptions | None = None, parents: bool = False) -> dict[str, str]:
        """COPY, with the sources and the place as in a Dockerfile; what there is now."""
        *sources, place = words
        paths = [path for source in sources for path in tree.find(self.source, source, parents=parents)]
        copy(self.source, paths, self.target, place, how or CopyOptions(owner=OWN))
        return self.files()

    def files(self) -> dict[str, str]:
        """Files and their content, links and what they say."""
        return {
            str(path.relative_to(self.made)): f"→{path.readlink()}" if path.is_symlink() else path.read_text()
            for path in sorted(self.made.rglob("*"))
            if path.is_symlink() or path.is_file()
        }


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    with ExitStack() as stack:
        yield Place(tmp_path, stack)


LIB = {"lib": "→/app"}
FOLDER = {"link": "→/etc/passwd", "sub/y": "y", "x": "x"}


@pytest.mark.parametrize(
    ("words", "found"),
    [
        (("a.txt", "/new"), {"new": "a"}),
        (("a.txt", "/new/"), {"new/a.txt": "a"}),
        (("a.txt", "/app"), {"app/a.txt": "a"}),
        (("/../a.txt", "/lib/"), {"app/a.txt": "a"}),
        (("?.txt", "/app/"), {"app/a.txt": "a", "app/b.txt": "b"}),
        (("dir", "/new"), {f"new/{name}": text for name, text in FOLDER.items()}),
        (("di*", "a.txt", "/app"), {"app/a.txt": "a"} | {f"app/{n}": text for n, text in FOLDER.items()}),
        (("none*", "/new"), {}),
    ],
)
def test_what_lands_where(place: Place, words: tuple[str, ...], found: dict[str, str]) -> None:
    assert place.copy(*words) == dict(sorted((LIB | found).items()))


def test_files_keep_permissions_and_times_and_get_an_owner(place: Place) -> None:
    place.copy("dir", "a.txt", "/app/")
    assert (place.made / "app/x").stat().st_mode & 0o777 == 0o751
    assert (place.made / "app/a.txt").stat().st_mtime_ns == 10**18
    place.copy("dir", "/other", how=CopyOptions(owner=OWN, mode=parse("u=rwX,go=")))
    assert (place.made / "other/x").stat().st_mode & 0o777 == 0o700
    assert (place.made / "other/sub/y").stat().st_mode & 0o777 == 0o600


def test_parents_and_exceptions(place: Place) -> None:
    found = place.copy("dir/sub/y", "/app", parents=True)
    assert found == LIB | {"app/dir/sub/y": "y"}
    how = CopyOptions(owner=OWN, excluded=Ignored(["sub", "!sub/y", "x"]))
    assert "new/x" not in place.copy("dir", "/new", how=how)
    assert (place.made / "new/sub/y").read_text() == "y"


def modes(place: Place, *paths: str) -> list[int]:
    """Their permissions."""
    return [(place.made / path).stat().st_mode & 0o7777 for path in paths]


def test_of_a_folder_only_the_content_is_copied(place: Place) -> None:
    (place.context / "dir").chmod(0o711)
    (place.context / "dir/sub").chmod(0o711)
    place.copy("dir", "/on/way")
    assert modes(place, "on", "on/way", "on/way/sub") == [0o755, 0o755, 0o711]
    place.copy("a.txt", "/octal/way/", how=CopyOptions(OWN, parse("1710"), of_folders("1710")))
    assert modes(place, "octal", "octal/way", "octal/way/a.txt") == [0o710, 0o710, 0o1710]
    assert of_folders("u=rwX,go=") == of_folders("") == 0o755


def test_parents_are_copied_themselves(place: Place) -> None:
    for path, mode in {"dir": 0o711, "dir/sub": 0o751}.items():
        (place.context / path).chmod(mode)
    (place.made / "old/dir").mkdir(parents=True)
    place.copy("dir/sub/y", "/old", parents=True)
    assert modes(place, "old/dir", "old/dir/sub") == [0o711, 0o751]
    place.copy("dir/sub", "/new", parents=True)
    assert modes(place, "new", "new/dir", "new/dir/sub") == [0o755, 0o711, 0o751]


@pytest.mark.parametrize(
    ("source", "excluded", "found"),
    [
        ("dir/sub/y", "", {"dir/sub/y": "y"}),
        ("./dir/./sub/y", "", {"sub/y": "y"}),
        ("d*/./s*", "", {"sub/y": "y"}),
        ("**/y", "", {"dir/sub/y": "y"}),
        ("dir/./**/[xy]", "", {"sub/y": "y", "x": "x"}),
        ("./dir", "dir/sub", {"dir/link": "→/etc/passwd", "dir/x": "x"}),
        ("dir/./sub", "sub", {}),
    ],
)
def test_parents_from_a_pivot_on(place: Place, source: str, excluded: str, found: dict[str, str]) -> None:
    how = CopyOptions(owner=OWN, excluded=Ignored([excluded]))
    assert place.copy(source, "/app/", how=how, parents=True) == LIB | {
        f"app/{n}": t for n, t in found.items()
    }


def test_the_names_of_parents_count(place: Place) -> None:
    digests = {
        tree.digest(place.source, tree.find(place.source, source, parents=True))
        for source in ("dir/sub/y", "dir/./sub/y", "dir/sub/./y")
    }
    assert len(digests) == 3


def test_names_of_one_file_stay_so(place: Place) -> None:
    os.link(place.context / "dir/x", place.context / "dir/z")
    place.copy("dir", "/new")
    assert (place.made / "new/x").samefile(place.made / "new/z")


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("none", "/x"), "none: not found in the build context"),
        (("a.txt", "b.txt", "/new"), "the destination must be a directory"),
        (("dir", "/file"), "not a directory"),
        (("dir", "/"), "cannot replace the directory /x with a file"),
        (("dir/sub", "/deep"), "cannot replace the directory /deep/y"),
    ],
)
def test_what_does_not_fit(place: Place, words: tuple[str, ...], why: str) -> None:
    (place.made / "file").touch()
    (place.made / "x").mkdir()
    (place.made / "deep/y").mkdir(parents=True)
    with pytest.raises(InvalidArgument, match=why):
        place.copy(*words)


def test_parents_need_a_name(place: Place) -> None:
    with pytest.raises(InvalidArgument, match="leave it out"):
        place.copy(".", "/new/", parents=True)


def test_where_a_file_was_looked_for_is_said(place: Place) -> None:
    with pytest.raises(InvalidArgument, match="none: not found in base"):
        tree.find(place.source, "none", where="base")


def test_archives_are_unpacked_by_their_content(place: Place) -> None:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w:gz") as archive:
        member = tarfile.TarInfo("in/side")
        member.size = 2
        archive.addfile(member, io.BytesIO(b"hi"))
    (place.context / "packed").write_bytes(content.getvalue())
    (place.context / "named.tar.gz").write_text("no archive")
    found = place.copy("packed", "named.tar.gz", "/app/", how=CopyOptions(owner=OWN, unpack=True))
    assert found == LIB | {"app/in/side": "hi", "app/named.tar.gz": "no archive"}


def test_a_digest_tells_content_names_and_permissions_but_no_times(place: Place) -> None:
    def digest(excluded: tuple[str, ...] = ()) -> str:
        return tree.digest(place.source, ["dir", "a.txt"], Ignored(excluded))

    first, without = digest(), digest(("x",))
    os.utime(place.context / "dir/x")
    assert digest() == first
    seen = {first, without}
    for change in (
        lambda: (place.context / "dir/x").write_text("z"),
        lambda: (place.context / "dir/x").chmod(0o600),
        lambda: (place.context / "dir/x").rename(place.context / "dir/w"),
        lambda: (place.context / "dir/empty").mkdir(),
    ):
        change()
        assert digest() not in seen
        seen.add(digest())
    (place.context / "dir/x").write_text("new")
    assert digest(("x", "w", "empty")) == without


def test_a_loop_of_links_is_no_destination(place: Place) -> None:
    (place.made / "loop").symlink_to("loop")
    with pytest.raises(InvalidArgument, match="too many links"):
        place.copy("a.txt", "/loop")


def test_a_link_leads_no_copy_out_of_the_image(place: Place) -> None:
    (place.made / "up").symlink_to("../../outside")
    assert place.copy("a.txt", "/up")["outside"] == "a"


def test_an_entry_of_an_archive_may_step_back_inside_it(place: Place) -> None:
    with tarfile.open(place.context / "archive", "w") as archive:
        archive.addfile(tarfile.TarInfo("d/../f"))
    assert place.copy("archive", "/app", how=CopyOptions(owner=OWN, unpack=True)) == LIB | {"app/f": ""}
