"""What COPY's layers hold."""

import io
import tarfile
from pathlib import Path

from worker.images.tar.upper import Upper, write_upper


def test_a_layer_without_mounts_holds_every_file(tmp_path: Path) -> None:
    for name in ("etc/hosts", "proc/x", "mounted/x"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    layer = io.BytesIO()
    write_upper(Upper(tmp_path, frozenset({"/mounted"})), layer)
    layer.seek(0)
    with tarfile.open(fileobj=layer) as archive:
        assert set(archive.getnames()) == {"etc", "etc/hosts", "proc", "proc/x"}
