"""A loaded layer is kept beside its unpacking, for as long as anybody wants it."""

import hashlib
import io
import threading
from pathlib import Path

import pytest

from worker.images.archiving.load import keep
from worker.images.background import Stopped


def test_what_is_kept_has_the_digest_that_is_told(tmp_path: Path) -> None:
    digest, size = keep(io.BytesIO(bytes(3 << 20)), tmp_path / "blob", threading.Event())
    content = (tmp_path / "blob").read_bytes()
    assert (digest, size) == (f"sha256:{hashlib.sha256(content).hexdigest()}", len(content))


def test_it_ends_when_nobody_wants_the_layer_any_more(tmp_path: Path) -> None:
    stop = threading.Event()
    stop.set()
    with pytest.raises(Stopped):
        keep(io.BytesIO(bytes(3 << 20)), tmp_path / "blob", stop)
