"""What a manager writes to a node at once takes little memory: TLS keeps a buffer of the size."""

from asyncio.sslproto import SSLProtocol

import pytest

from manager.serving.guard import TLS_BUFFER, frugal_tls


def test_much_is_written_in_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[bytes] = []
    monkeypatch.setattr(SSLProtocol, "max_size", SSLProtocol.max_size)
    monkeypatch.setattr(SSLProtocol, "_write_appdata", lambda self, data: written.extend(data))
    frugal_tls()
    much = bytes(range(256)) * 1000
    SSLProtocol._write_appdata(None, [b"head", much])  # type: ignore[arg-type]
    assert b"".join(written) == b"head" + much
    assert max(map(len, written)) == TLS_BUFFER
