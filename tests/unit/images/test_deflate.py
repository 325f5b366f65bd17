"""gzip streams are read alike by either library, and packed so that everybody can read them."""

import gzip
import io
import random
import zlib

import pytest

from worker.images.errors import InvalidImage
from worker.images.tar import deflate
from worker.images.tar.decompress import decompressed

TEXT = random.Random(7).randbytes(50_000) + b"the same again and again " * 40_000


@pytest.fixture(params=["the quick one", "zlib"])
def library(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "zlib":
        monkeypatch.setattr(deflate, "_codec", zlib)
        monkeypatch.setattr(deflate, "_level", 4)
    elif deflate._codec is zlib:
        pytest.skip("there is none for this processor")


def read(packed: bytes, size: int = 1 << 16) -> bytes:
    take = decompressed(io.BytesIO(packed))
    parts = []
    while part := take(size):
        assert len(part) <= size
        parts.append(part)
    return b"".join(parts)


@pytest.mark.parametrize("size", [1000, 1 << 16, 1 << 22])
def test_members_and_padding(library: None, size: int) -> None:
    packed = gzip.compress(TEXT) + gzip.compress(b"") + gzip.compress(b"more") + b"\0" * 600
    assert read(packed, size) == TEXT + b"more"


def test_what_is_packed_is_the_same_each_time(library: None) -> None:
    def pack() -> bytes:
        packing = deflate.deflating()
        return b"".join(
            [*(packing.compress(TEXT[at : at + 9999]) for at in range(0, len(TEXT), 9999)), packing.flush()]
        )

    assert pack() == pack()
    assert gzip.decompress(pack()) == TEXT
    assert len(pack()) < len(TEXT) / 8


@pytest.mark.parametrize("damage", ["cut short", "damaged"])
def test_damage_is_told(library: None, damage: str) -> None:
    packed = bytearray(gzip.compress(TEXT))
    if damage == "cut short":
        del packed[-20:]
    else:
        packed[60_000:60_010] = b"\xff" * 10
    with pytest.raises(InvalidImage, match=damage):
        read(bytes(packed))
