"""A stopped manager's folder says the same as the manager did."""

import base64
import io
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.secret import SecretBox

from cluster.errors import InvalidArgument
from shoal.tools.migrate.manager_folder.journal import entries
from shoal.tools.migrate.manager_folder.reading import read
from shoal.tools.migrate.manager_folder.sealed import opened, unsealed
from shoal.tools.migrate.manager_folder.wire import Damaged, fields
from shoal.tools.migrate.reading import Answers
from shoal.tools.migrate.swarm import portable
from tests.fakes.docker_manager import STORE, changes, field, journal, snapshot, write
from tests.unit.migrate.conftest import Run

KEY = bytes(range(32))
LOCK = bytes(range(32, 64))


def test_from_the_journal_alone(recorded: Answers, tmp_path: Path) -> None:
    write(tmp_path, KEY, journals=[journal([changes(STORE)], KEY)])
    assert portable(read(tmp_path)) == portable(recorded)


def test_from_a_snapshot_and_what_came_later(recorded: Answers, tmp_path: Path) -> None:
    """The second change has no majority."""
    later = journal([changes(field(2, _service("web")), 3), changes(STORE, 3)], KEY, first=5, committed=5)
    write(tmp_path, KEY, journals=[journal([b""], KEY), later], snapshots=[snapshot(STORE, 4, KEY)])
    expected = portable(recorded)
    del expected.services["web"]
    assert portable(read(tmp_path)) == expected


def _service(name: str) -> bytes:
    services = [each for each in fields(STORE)[2] if isinstance(each, bytes)]
    return next(each for each in services if f"\n{chr(len(name))}{name}".encode() in each)


def test_locked_managers_need_their_key(tmp_path: Path) -> None:
    write(tmp_path, KEY, journals=[journal([changes(STORE)], KEY)], lock=LOCK)
    unlock = "SWMKEY-1-" + base64.b64encode(LOCK).decode().rstrip("=")
    assert len(read(tmp_path, unlock).services) == 11
    for wrong in ("", "SWMKEY-1-" + base64.b64encode(KEY).decode().rstrip("=")):
        with pytest.raises(InvalidArgument, match="--unlock-key-file"):
            read(tmp_path, wrong)


def test_what_is_missing_or_damaged_is_said(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match=r"swarm-node\.key: can't be read"):
        read(tmp_path)
    write(tmp_path / "gap", KEY, journals=[journal([b""], KEY, first=2)])
    with pytest.raises(Damaged, match="lacks entry 1 of 2"):
        read(tmp_path / "gap")
    write(tmp_path / "other", KEY, journals=[journal([changes(STORE)], LOCK)])
    with pytest.raises(Damaged, match="can't be decrypted"):
        read(tmp_path / "other")


def test_a_last_write_that_a_crash_tore_loses_nothing_before_it() -> None:
    """The file was filled with zeros beforehand, so the write may end in them after any byte."""
    before, last = journal([b"one"], KEY)[:-512], journal([b"two"], KEY, first=2)[:-512]
    for size in range(len(last)):
        for padding in (b"", bytes(512)):
            found = list(entries([io.BytesIO(before + last[:size] + padding)], 0, [KEY]))
            assert found in ([b"one"], [b"one", b"two"]), size


@pytest.mark.parametrize("record", [field(1, b"text"), field(2, 7), field(2, b"cut")[:-1], b"\x23\x24"])
def test_a_malformed_record_is_damaged(record: bytes) -> None:
    with pytest.raises(Damaged):
        unsealed(record, [KEY])


@pytest.mark.parametrize(("key", "nonce", "box"), [(31, 24, 16), (32, 0, 40), (32, 24, 15), (32, 24, 0)])
def test_a_key_nonce_or_box_of_the_wrong_size_opens_nothing(key: int, nonce: int, box: int) -> None:
    assert opened(bytes(key), bytes(nonce), bytes(box)) is None


def test_the_command_gives_the_secrets_too(run: Run, tmp_path: Path) -> None:
    write(tmp_path / "old", KEY, journals=[journal([changes(STORE)], KEY)])
    values = tmp_path / "values"
    words = ("--from-folder", str(tmp_path / "old"), "-o", str(tmp_path / "swarm"), "--secrets", str(values))
    assert run("read", *words).status == 0
    assert (values / "db_password").read_bytes() == b"hunter2"
    assert (values / "db_password").stat().st_mode & 0o777 == 0o600
    assert "hunter2" not in (tmp_path / "swarm" / "swarm.yml").read_text()
    done = run("write", "--start", "--secrets", str(values), str(tmp_path / "swarm"))
    assert done.status == 0, done.out
    assert run("diff").out.endswith("none differ\n")


@given(st.binary(max_size=300), st.binary(min_size=32, max_size=32), st.binary(min_size=24, max_size=24))
def test_a_box_opens_with_its_key_only(message: bytes, key: bytes, nonce: bytes) -> None:
    box = SecretBox(key).encrypt(message, nonce).ciphertext
    assert opened(key, nonce, box) == message
    assert opened(bytes(byte ^ 1 for byte in key), nonce, box) is None
    assert opened(key, nonce, bytes([box[0] ^ 1]) + box[1:]) is None


@given(st.lists(st.tuples(st.integers(1, 99), st.integers(0, (1 << 64) - 1) | st.binary(max_size=200))))
def test_fields_are_read_as_they_were_written(written: list[tuple[int, int | bytes]]) -> None:
    found = fields(b"".join(field(place, value) for place, value in written))
    assert found == {place: [v for p, v in written if p == place] for place, _ in written}


@given(st.binary(max_size=200))
def test_any_bytes_are_fields_or_damaged(data: bytes) -> None:
    try:
        assert sum(len(values) for values in fields(data).values()) <= len(data)
    except Damaged:
        return
