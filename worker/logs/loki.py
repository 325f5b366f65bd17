"""Pushes a container's log to Loki, in batches, as JSON.

https://grafana.com/docs/loki/latest/reference/loki-http-api/#ingest-logs
Lines wait in the log's files, so only one batch is in memory and the container never waits for Loki.
"""

import asyncio
import io
import logging
import re
import socket
import ssl
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

import aiohttp
import msgspec

from cluster.log_drivers.driver import Options
from cluster.log_drivers.loki import delivery, endpoint, external_labels
from cluster.pki import tls_files
from cluster.protocol.log_lines import LogEntry
from cluster.protocol.urls import as_typed
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_or_report
from worker.logs.attributes import attributes, expanded
from worker.logs.cursor import Cursor, Position, Source, Watch, store, wait_for
from worker.logs.format import STDERR
from worker.logs.forwarding import why
from worker.model.container import ContainerConfig

log = logging.getLogger("shoal.logs")

_MAX_LINE = 250_000
"""Longer lines are split: by default Loki refuses those of more than 256 kB."""
_ENTRY_BYTES = 32
"""A line counts so many bytes more in a batch, for its timestamp and quotes."""
_OF_LABELS = {
    "swarm_service": "com.docker.swarm.service.name",
    "swarm_stack": "com.docker.stack.namespace",
    "compose_service": "com.docker.compose.service",
    "compose_project": "com.docker.compose.project",
}


def stream_labels(config: ContainerConfig, hostname: str, file: Path) -> dict[str, str]:
    """Return the labels that Grafana's plugin gives a container's lines, but for `source`. Those that the
    user chose win."""
    labels = {
        name: text and expanded(text, config) for name, text in external_labels(config.log.options).items()
    }
    for name, value in attributes(config).items():
        labels[re.sub(r"[^a-zA-Z0-9_]|^(?=[0-9])", "_", name)] = value
    usual = {name: config.labels.get(label, "") for name, label in _OF_LABELS.items()}
    usual |= {"host": hostname, "filename": str(file)}
    return {name: value for name, value in (*usual.items(), *labels.items()) if name and value}


def add_value(values: dict[str, bytearray], entry: LogEntry) -> None:
    """Add an entry to the encoded values of its stream."""
    encoded = values.setdefault("stderr" if entry.stream == STDERR else "stdout", bytearray())
    line = entry.data.removesuffix(b"\n").decode(errors="replace")
    encoded += b',["%d",%s]' % (entry.timestamp, msgspec.json.encode(line))


def encoded_push(labels: Mapping[str, str], values: Mapping[str, bytearray]) -> bytes:
    """Return the body of a push, with one stream for stdout and one for stderr."""
    streams = [
        {"stream": {"source": name, **labels}, "values": msgspec.Raw(b"[%s]" % each[1:])}
        for name, each in values.items()
    ]
    return msgspec.json.encode({"streams": streams})


def tls_context(options: Options) -> ssl.SSLContext | None:
    """Return the TLS context for an `https` URL, else None. Raises InvalidArgument for an unreadable file."""
    if endpoint(options).target.network != "https":
        return None
    if authority := options.get("loki-tls-ca-file"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # as with the plugin, the system's CAs don't count
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        tls_files.trust(context, authority)
    else:
        context = tls_files.client_context()
    if own := options.get("loki-tls-cert-file"):
        tls_files.identify(context, own, options.get("loki-tls-key-file") or own)
    return context


class _Failure(NamedTuple):
    reason: str
    temporary: bool = True


class LokiSender:
    """A sender pushes one container's log. The file `note` stores the position that Loki has confirmed."""

    def __init__(self, config: ContainerConfig, source: Source, note: Path, clock: Clock) -> None:
        self._config, self._source, self._note, self._clock = config, source, note, clock
        self._to, self._delivery = endpoint(config.log.options), delivery(config.log.options)
        self._leaving = asyncio.Event()
        self._abandoned = False
        self._batch: dict[str, bytearray] = {}  # encoded line by line, so that a full one takes no long step
        self._lines = self._bytes = self._due = 0

    def hurry(self) -> None:
        """Make the next failure the last, because the container is being removed."""
        self._leaving.set()

    async def run(self) -> None:
        """Push the log until the container has ended. Raises InvalidArgument or TemplateError."""
        self._labels = stream_labels(self._config, socket.gethostname(), self._source.path)
        position = read_or_report(self._note, json_of(Position), "the log is sent again") or Position()
        connector = aiohttp.TCPConnector(ssl=tls_context(self._config.log.options) or True)
        timeout = aiohttp.ClientTimeout(total=self._delivery.timeout / SECOND)
        async with aiohttp.ClientSession(connector=connector, timeout=timeout) as self._session:
            with (
                closing(Watch(self._source, self._clock)) as watch,
                closing(Cursor(self._source.path, Position(), _MAX_LINE)) as cursor,
            ):
                await cursor.seek(position)
                await self._follow(cursor, watch)

    async def _follow(self, cursor: Cursor, watch: Watch) -> None:
        while True:
            ended = await watch.reset()
            while (block := await cursor.next()) is not None:
                for count, entry in enumerate(block.entries):
                    if self._bytes + len(entry.data) + _ENTRY_BYTES > self._delivery.batch_size:
                        await self._flush(block.start.after(count))
                    self._add(entry)
            for entry in cursor.rest(ended=ended):
                self._add(entry)
            if ended or self._clock.monotonic() >= self._due:
                await self._flush(cursor.position)
            if ended:
                return
            await watch.wait(max(0, self._due - self._clock.monotonic()) if self._batch else None)

    def _add(self, entry: LogEntry) -> None:
        if entry.data.isspace():  # the plugin leaves these out, too
            return
        if not self._batch:
            self._due = self._clock.monotonic() + self._delivery.batch_wait
        add_value(self._batch, entry)
        self._lines += 1
        self._bytes += len(entry.data) + _ENTRY_BYTES

    async def _flush(self, reached: Position) -> None:
        """Send or drop the batch, which ends at a position."""
        if not self._batch:
            return
        if not self._abandoned and (failure := await self._deliver(encoded_push(self._labels, self._batch))):
            self._abandoned = failure.temporary and self._leaving.is_set()
            lines = f"{self._lines} and all that follow" if self._abandoned else self._lines
            log.error("dropped lines for Loki", extra={**self._about(failure), "lines": lines})
        self._batch, self._lines, self._bytes = {}, 0, 0
        with suppress(OSError):  # on a full disk a restart sends lines again, which Loki sees as duplicates
            store(self._note, reached)

    async def _deliver(self, body: bytes) -> _Failure | None:
        backoff, retries = self._delivery.min_backoff, 0
        while (failure := await self._post(body)) is not None:
            if not failure.temporary or self._leaving.is_set() or 0 < self._delivery.retries <= retries:
                return failure
            if not retries:
                log.warning("a log server is unreachable", extra=self._about(failure))
            await wait_for(self._leaving, self._clock, backoff)
            backoff, retries = min(2 * backoff, self._delivery.max_backoff), retries + 1
        return None

    def _about(self, failure: _Failure) -> dict[str, str]:
        return {"container": self._config.id, "server": str(self._to.target), "error": failure.reason}

    async def _post(self, body: bytes) -> _Failure | None:
        options = self._config.log.options
        headers = {
            "Content-Type": "application/json",
            "Authorization": self._to.authorization,
            "X-Scope-OrgID": options.get("loki-tenant-id", ""),
        }
        proxy = endpoint(options, "loki-proxy-url") if options.get("loki-proxy-url") else None
        login = {"Proxy-Authorization": proxy.authorization} if proxy and proxy.authorization else {}
        secure = self._to.target.network == "https"
        try:
            async with self._session.post(
                as_typed(self._to.url),
                data=io.BytesIO(body),
                headers={name: value for name, value in headers.items() if value} | ({} if secure else login),
                proxy=proxy.url if proxy else None,
                proxy_headers=login,
                server_hostname=(options.get("loki-tls-server-name") or None) if secure else None,
                allow_redirects=False,  # they would lead to addresses that nobody has allowed
            ) as response:
                if 200 <= response.status < 300:
                    return None
                said = (await response.content.read(200)).decode(errors="replace").strip()
                return _Failure(
                    f"HTTP {response.status}: {said}", response.status == 429 or response.status >= 500
                )
        except aiohttp.ClientConnectorError as error:
            return _Failure(why(error.os_error))
        except TimeoutError:
            return _Failure("no answer within loki-timeout")
        except (aiohttp.ClientError, OSError) as error:
            return _Failure(type(error).__name__)  # its text may have the URL, with a token in it
