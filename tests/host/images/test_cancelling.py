"""Work on an image ends at its next piece when its caller is cancelled, and leaves nothing."""

import asyncio
import gzip
import threading
from pathlib import Path

import pytest

from tests.fakes.registry import FakeRegistry
from tests.host.images.archives import stream
from tests.support.instant_clock import InstantClock
from tests.support.layers import make_tar, member
from worker.images.background import stop_if_cancelled
from worker.images.oci.config import ImageConfig
from worker.images.store import ImageStore
from worker.images.tar.upper import Upper

pytestmark = pytest.mark.host


@pytest.mark.parametrize(
    ("work", "module"),
    [
        ("commit", "tar.unpack"),
        ("commit", "layers"),
        ("step", "tar.tar_split"),
        ("import", "archiving.archive"),
        ("import", "archives"),
        ("import", "tar.unpack"),
    ],
)
async def test_no_piece_follows_the_cancellation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, work: str, module: str
) -> None:
    store = ImageStore(tmp_path / "store", transport=FakeRegistry(), clock=InstantClock())
    await store.open()
    content, upper = bytes(4 << 20), tmp_path / "upper"
    upper.mkdir()
    (upper / "large").write_bytes(content)
    loop, cancelled, pieces = asyncio.get_running_loop(), threading.Event(), 0

    def cancel(turns: int) -> None:
        task.cancel()
        if turns:  # until the task has heard of it
            loop.call_soon(cancel, turns - 1)
        else:
            cancelled.set()

    def piece() -> None:
        nonlocal pieces
        loop.call_soon_threadsafe(cancel, 3)
        cancelled.wait()
        stop_if_cancelled()
        pieces += 1

    monkeypatch.setattr(f"worker.images.{module}.stop_if_cancelled", piece)
    task = asyncio.create_task(
        store.import_files(stream(gzip.compress(make_tar(member("large", content)))), ImageConfig())
        if work == "import"
        else store.add_layer(Upper(upper), ImageConfig(), None, step=work == "step")
    )
    await asyncio.wait([task])
    await store.close()
    assert task.cancelled()
    assert pieces == 0
    assert [*store.root.glob("tmp/*"), *store.root.glob("l/*")] == []
