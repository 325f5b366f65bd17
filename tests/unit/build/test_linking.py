"""Large files come into a layer without a copy, where they stay as they are."""

import os
from pathlib import Path

import pytest

from worker.build.copying import LARGE, CopyOptions, Links, copy
from worker.build.syntax.modes import parse
from worker.runtime.rootfs import opened

OWN = (os.getuid(), os.getgid())
CONTENT = b"x" * LARGE


@pytest.fixture
def context(tmp_path: Path) -> Path:
    """Files below and above the bound."""
    folder = tmp_path / "context"
    (folder / "again").mkdir(parents=True)
    (folder / "large").write_bytes(CONTENT)
    (folder / "small").write_text("small")
    (folder / "again/large").write_text("replaces it")
    return folder


def copied(context: Path, how: CopyOptions, *paths: str) -> Path:
    """Where these paths have come to."""
    made = context.with_name("made")
    made.mkdir()
    links = Links(made)
    with opened(context) as source, opened(made) as target:
        copy(source, paths, target, "/", how, links=links)
    links.make(made)
    return made


def test_a_large_file_gets_one_more_name(context: Path) -> None:
    made = copied(context, CopyOptions(owner=OWN), "large", "small")
    assert (made / "large").samefile(context / "large")
    assert not (made / "small").samefile(context / "small")
    assert (made / "small").read_text() == "small"


def test_one_that_changes_is_copied(context: Path) -> None:
    made = copied(context, CopyOptions(owner=OWN, mode=parse("600")), "large")
    assert not (made / "large").samefile(context / "large")
    assert (made / "large").read_bytes() == CONTENT
    assert (context / "large").stat().st_mode & 0o777 != 0o600


def test_what_replaces_it_stays(context: Path) -> None:
    made = copied(context, CopyOptions(owner=OWN), "large", "again/large")
    assert (made / "large").read_text() == "replaces it"


def test_without_links_between_the_two_it_is_copied(context: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise OSError(18, "Invalid cross-device link")

    monkeypatch.setattr(os, "link", refuse)
    made = copied(context, CopyOptions(owner=OWN), "large")
    assert (made / "large").read_bytes() == CONTENT
    assert (made / "large").stat().st_mtime_ns == (context / "large").stat().st_mtime_ns
