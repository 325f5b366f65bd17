"""What clients have sent stays for their next builds."""

from pathlib import Path

import pytest

from worker.build.sources.context_cache import ContextCache


@pytest.fixture
def sent(tmp_path: Path) -> ContextCache:
    """With nothing in it."""
    made = ContextCache(tmp_path / "sent")
    made.open()
    return made


def folder(tmp_path: Path, text: str) -> Path:
    made = tmp_path / f"arrived-{text}"
    made.mkdir()
    (made / "file").write_text(text)
    return made


def test_a_folder_stays_as_long_as_a_build_has_it(sent: ContextCache, tmp_path: Path) -> None:
    sent.keep("a", folder(tmp_path, "old"), "listing")
    with sent.before("a") as old:
        assert old is not None
        assert old.listing == "listing"
        sent.keep("a", folder(tmp_path, "new"), "")
        sent.prune(0)
        assert (old.path / "file").read_text() == "old"
    sent.prune(0)
    assert not old.path.exists()
    with sent.before("a") as nothing:
        assert nothing is None


def test_the_newest_is_found_again_and_others_go(sent: ContextCache, tmp_path: Path) -> None:
    for number in range(20):
        sent.keep(str(number), folder(tmp_path, str(number)), "listing")
    sent.prune(1)  # when it answers, what had to go has gone
    assert len(list((tmp_path / "sent").iterdir())) == 16
    again = ContextCache(tmp_path / "sent")
    again.open()
    with again.before("19") as last, again.before("0") as first:
        assert last is not None
        assert (last.path / "file").read_text() == "19"
        assert last.listing == ""  # it may have been cut short when power was lost
        assert first is None


def test_a_folder_of_an_earlier_version_is_found(tmp_path: Path) -> None:
    (tmp_path / "sent" / "name").mkdir(parents=True)
    sent = ContextCache(tmp_path / "sent")
    sent.open()
    with sent.before("name") as found:
        assert found is not None
        assert found.path == tmp_path / "sent" / "name"
