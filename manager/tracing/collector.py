"""Spans go to a collector by OTLP over HTTP, as JSON. Of shoald, too."""

import logging
import os
import socket
from collections import deque
from typing import Self

import aiohttp

from cluster.pki.tls_files import system_context
from cluster.protocol.urls import as_typed
from cluster.seams import SECOND, Clock
from cluster.telemetry.otlp import encode
from cluster.telemetry.tracing import Span
from cluster.values.redaction import redacted

log = logging.getLogger("shoal.traces")

PATH = "/v1/traces"
MAX_WAITING = 4096
MAX_AT_ONCE = 512
_PERIOD = SECOND
_TIMEOUT = aiohttp.ClientTimeout(total=10)


class Collector:
    """The collector's client queues spans at once and sends them later. While nobody takes them there, the
    oldest are dropped."""

    def __init__(self, url: str, resource: dict[str, str], clock: Clock) -> None:
        """url: without the path of the traces, as OTEL_EXPORTER_OTLP_ENDPOINT has it."""
        self._url = url.rstrip("/") + PATH
        self._resource = resource
        self._clock = clock
        self._waiting: deque[Span] = deque(maxlen=MAX_WAITING)
        self._silent = False

    @classmethod
    def of_process(cls, url: str, name: str, clock: Clock) -> Self:
        """Return a collector for this process, whose name OTEL_SERVICE_NAME may override."""
        name = os.environ.get("OTEL_SERVICE_NAME") or name
        return cls(url, {"service.name": name, "host.name": socket.gethostname()}, clock)

    def take(self, span: Span) -> None:
        """Keep a span until it is sent. Never waits."""
        self._waiting.append(span)

    async def run(self) -> None:
        """Send what there is, every second, until cancelled."""
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=system_context()), timeout=_TIMEOUT
        ) as http:
            while True:
                await self._clock.sleep(_PERIOD)
                while self._waiting and await self._send(http):
                    pass

    async def _send(self, http: aiohttp.ClientSession) -> bool:
        """Send the next spans, which are dropped if that fails. Whether it did not."""
        spans = [self._waiting.popleft() for _ in range(min(MAX_AT_ONCE, len(self._waiting)))]
        headers = {"Content-Type": "application/json"}
        try:
            async with http.post(
                as_typed(self._url), data=encode(spans, self._resource), headers=headers
            ) as answer:
                reason = "" if answer.ok else f"{answer.status} {answer.reason}"
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            reason = redacted(str(error)) or type(error).__name__
        if bool(reason) != self._silent:
            self._silent = bool(reason)
            if reason:
                log.warning("traces are lost", extra={"collector": redacted(self._url), "reason": reason})
            else:
                log.info("traces are sent again", extra={"collector": redacted(self._url)})
        return not reason
