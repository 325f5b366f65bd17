"""Lines on their way to syslog, GELF and fluentd servers."""

import asyncio
import gzip
import json
import re
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from cluster.errors import InvalidArgument, Unavailable
from cluster.log_drivers import DRIVERS
from cluster.log_drivers.driver import Target
from cluster.protocol.log_lines import LogEntry
from cluster.seams import SystemClock
from tests.support.instant_clock import InstantClock
from tests.unit.daemon.listening import CertificateAuthority
from worker.logs.format import STDERR, STDOUT
from worker.logs.forwarding import LogForwarders, Read
from worker.logs.reader import LogQuery
from worker.logs.wire import encoder
from worker.model.container import ContainerConfig, LogConfig

TIME = 1_700_000_000_123_456_789


def container(driver: str, **options: str) -> ContainerConfig:
    given = {name.replace("_", "-"): value for name, value in options.items()}
    return ContainerConfig(
        id="c" * 64,
        layers=(),
        name="web",
        args=("serve",),
        labels={"tier": "front"},
        log=LogConfig(driver, given),
    )


def entry(text: str, stream: int = STDOUT, time: int = TIME) -> LogEntry:
    return LogEntry(time, stream, text.encode())


def test_addresses() -> None:
    assert DRIVERS["syslog"].target({}) == Target("unixgram", path="/dev/log")
    assert DRIVERS["syslog"].target({"syslog-address": "tcp+tls://logs"}) == Target("tls", "logs", 514)
    assert DRIVERS["fluentd"].target({}) == DRIVERS["fluentd"].target({"fluentd-address": "127.0.0.1"})
    assert DRIVERS["gelf"].target({"gelf-address": "udp://[::1]:12201"}) == Target("udp", "::1", 12201)


@pytest.mark.parametrize(
    ("form", "line"),
    [
        ("", r"<30>Nov 1[45] \d\d:\d\d:20 c{12}\[\d+\]: hello\n"),
        ("rfc3164", r"<30>Nov 1[45] \d\d:\d\d:20 host c{12}\[\d+\]: hello\n"),
        ("rfc5424", r"<30>1 2023-11-1[45]T\d\d:\d\d:20[+-]\d\d:\d\d host c{12} \d+ c{12} - hello\n"),
        ("rfc5424micro", r"<30>1 2023-11-1[45]T\d\d:\d\d:20\.123456[+-].* - hello\n"),
    ],
)
def test_syslog(form: str, line: str) -> None:
    encode = encoder(container("syslog", syslog_format=form), "host")
    (found,) = encode(entry("hello\n"))
    assert re.fullmatch(line, found.decode())
    assert encode(entry("x", STDERR))[0].startswith(b"<27>")


def test_syslog_over_tls_tells_lengths() -> None:
    config = container("syslog", syslog_format="rfc5424", syslog_address="tcp+tls://logs", tag="{{.Name}}")
    length, _, message = encoder(config, "host")(entry("Grüße"))[0].partition(b" ")
    assert int(length) == len(message)
    assert b" web " in message


def test_gelf() -> None:
    config = container("gelf", gelf_address="udp://logs:1", labels="tier")
    (found,) = encoder(config, "host")(entry("hello\n", STDERR))
    told = json.loads(gzip.decompress(found))
    assert (told["version"], told["host"], told["short_message"], told["level"]) == (
        "1.1",
        "host",
        "hello",
        3,
    )
    assert told["timestamp"] == 1_700_000_000.123
    assert (told["_container_name"], told["_command"], told["_tier"]) == ("web", "serve", "front")
    assert encoder(config, "host")(entry("\n")) == ()


def test_long_gelf_messages_come_in_chunks() -> None:
    config = container("gelf", gelf_address="udp://logs:1", gelf_compression_type="none")
    chunks = encoder(config, "host")(entry("x" * 5000))
    assert {(chunk[:10], chunk[11]) for chunk in chunks} == {(chunks[0][:10], len(chunks))}
    assert [chunk[10] for chunk in chunks] == list(range(len(chunks)))
    assert json.loads(b"".join(chunk[12:] for chunk in chunks))["short_message"] == "x" * 5000
    assert encoder(config, "host")(entry("x" * 200_000)) == ()


def test_fluentd() -> None:
    encode = encoder(container("fluentd", fluentd_sub_second_precision="true", tag="app.{{.Name}}"), "host")
    tag, time, record, _ = msgspec.msgpack.decode(encode(entry("hello\n"))[0])
    assert (tag, time.code, int.from_bytes(time.data)) == ("app.web", 0, (TIME // 10**9 << 32) + 123_456_789)
    assert record == {
        "container_id": "c" * 64, "container_name": "/web", "source": "stdout", "log": "hello",
    }  # fmt: skip


class Server:
    """Takes lines over TCP."""

    def __init__(self, port: int = 0) -> None:
        self.port = port
        self._lines: asyncio.Queue[str] = asyncio.Queue()

    async def __aenter__(self) -> "Server":
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *error: object) -> None:
        self._server.close()
        await self._server.wait_closed()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            self._lines.put_nowait(line.decode().rpartition(": ")[2].strip())
        writer.close()

    async def lines(self, count: int) -> list[str]:
        """The next lines."""
        return [await self._lines.get() for _ in range(count)]


def reading(written: list[LogEntry]) -> Read:
    async def read(query: LogQuery) -> AsyncIterator[LogEntry]:
        for each in written:
            if each.timestamp >= query.since:
                yield each

    return read


async def test_lines_arrive_once_though_the_server_and_the_daemon_go_away(tmp_path: Path) -> None:
    written = [entry("one"), entry("two")]  # conmon gives all lines of a write the same time
    async with Server() as server:
        config = container("syslog", syslog_address=f"tcp://127.0.0.1:{server.port}")
        senders = LogForwarders(SystemClock())
        await senders.check(config)
        senders.begin(config, reading(written), tmp_path / "sent")
        assert await server.lines(2) == ["one", "two"]
        await senders.finish(config.id)
    with pytest.raises(Unavailable, match=r"failed to initialize logging driver: tcp://127\.0\.0\.1:"):
        await senders.check(config)
    clock = InstantClock()
    senders = LogForwarders(clock)
    written += [entry("three"), entry("four", time=TIME + 1)]
    senders.begin(config, reading(written), tmp_path / "sent")
    while not clock.slept:
        await asyncio.sleep(0)
    async with Server(server.port) as server:
        assert await server.lines(2) == ["three", "four"]
        await senders.finish(config.id)


async def test_a_line_that_fluentd_does_not_confirm_is_sent_again(tmp_path: Path) -> None:
    seen: list[str] = []
    done = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(10_000):
            _, _, record, option = msgspec.msgpack.decode(data)
            seen.append(record["log"])
            if len(seen) == 2:  # as a server that dies before the line is on its disk
                break
            writer.write(msgspec.msgpack.encode({"ack": option["chunk"]}))
            if record["log"] == "three":
                done.set()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    config = container("fluentd", fluentd_address=address, fluentd_request_ack="true")
    senders = LogForwarders(InstantClock())
    senders.begin(config, reading([entry("one"), entry("two"), entry("three")]), tmp_path / "sent")
    await done.wait()
    await senders.finish(config.id)
    server.close()
    assert seen == ["one", "two", "two", "three"]


async def test_a_server_that_nobody_vouches_for(tmp_path: Path) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*CertificateAuthority(tmp_path, "nobody").issue("server"))
    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context)
    address = f"tcp+tls://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    with pytest.raises(Unavailable, match="its certificate is not trusted here"):
        await LogForwarders(SystemClock()).check(container("syslog", syslog_address=address))
    server.close()


async def test_a_certificate_that_has_gone_is_told(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    config = container("syslog", syslog_address="tcp+tls://logs", syslog_tls_ca_cert=f"{tmp_path}/gone.pem")
    senders = LogForwarders(SystemClock())
    with pytest.raises(InvalidArgument, match=r"gone\.pem: can't be read"):
        await senders.check(config)
    senders.begin(config, reading([]), tmp_path / "sent")
    await senders.finish(config.id)
    assert "can't send a container's log" in caplog.text


async def test_datagrams(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(tmp_path / "log"))
        config = container("syslog", syslog_address=f"unixgram://{tmp_path}/log")
        senders = LogForwarders(SystemClock())
        await senders.check(config)
        senders.begin(config, reading([entry("one")]), tmp_path / "sent")
        await senders.finish(config.id)
        assert log.recv(1000).endswith(b": one\n")
