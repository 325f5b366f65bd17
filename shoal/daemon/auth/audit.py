"""Writes the audit log, who asked for which change, as JSON lines to a file or to syslog.

Each node writes the requests that it was sent, refused ones too. A manager's node also writes what changed in
the cluster, whichever node was asked.
"""

import asyncio
import json
import logging
import logging.handlers
import os
from pathlib import Path
from typing import Any

from aiohttp import web

from cluster.errors import ShoalError, Unavailable
from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND, Clock
from cluster.system.state_files import read_or_report, write_durably
from cluster.values.timestamps import rfc3339
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.routes import route_of, rule_of

log = logging.getLogger("shoal.daemon.auth.audit")

SYSLOG = "syslog"
_SOCKET = "/dev/log"
_EVERY = 2 * SECOND
_NAMES = ("name", "fromImage", "tag", "t", "repo", "node")
"""The parameters that say what a request is about. Others, as a build's arguments, may be confidential."""


class AuditLog:
    """The audit log writes to `place`: a file's path, `syslog`, or "" for nowhere."""

    def __init__(self, place: str, state: Path, clock: Clock) -> None:
        """The file `state` records which of the cluster's audit records were written. Raises Unavailable."""
        self._clock = clock
        self._state = state
        self._handler = _handler(place) if place else None

    def request(self, request: web.Request, caller: Caller, status: int) -> None:
        """Log an answered request. A read-only request is logged only if it was refused."""
        rule = rule_of(request)
        logs_in = request.method != "GET" and route_of(request).partition(" ")[2].startswith("/shoal/web/")
        looks = rule is not None and rule.role <= UserRole.VIEWER and not logs_in
        if self._handler is None or (looks and status not in (401, 403)):
            return
        self._write(
            {
                "time": rfc3339(self._clock.now()),
                "user": caller.name,
                "address": caller.address,
                "request": f"{request.method} {request.path}",
                **{name: request.query[name] for name in _NAMES if name in request.query},
                "status": status,
            }
        )

    async def follow(self, proxy: ManagerProxy) -> None:
        """Write the cluster's records as this node's manager learns of them, until cancelled."""
        if self._handler is None:
            await asyncio.Event().wait()
        while True:
            await proxy.wait_attached()
            try:
                records = await proxy.call("GET", f"/internal/audit?after={self._written()}")
            except ShoalError as error:
                log.debug("the audit log waits for the manager", extra={"reason": str(error)})
                records = []
            for record in records:
                self._write({name.lower(): value for name, value in record.items()})
            if records:
                write_durably(self._state, str(records[-1]["Index"]).encode(), wait=False)
            await self._clock.sleep(_EVERY)

    def close(self) -> None:
        """Close the log; nothing is written afterwards."""
        if self._handler is not None:
            self._handler.close()

    def _written(self) -> int:
        return read_or_report(self._state, int, "the audit log may repeat records") or 0

    def _write(self, line: dict[str, Any]) -> None:
        assert self._handler is not None
        text = json.dumps(line, ensure_ascii=False)
        self._handler.handle(logging.LogRecord("shoald", logging.INFO, "", 0, text, None, None))


class _File(logging.handlers.WatchedFileHandler):
    """For root alone, and opened anew after logrotate has moved it."""

    def _open(self) -> Any:
        descriptor = os.open(self.baseFilename, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        return open(descriptor, "a", encoding="utf-8")


def _handler(place: str) -> logging.Handler:
    try:
        if place == SYSLOG:
            handler: logging.Handler = logging.handlers.SysLogHandler(
                _SOCKET, facility=logging.handlers.SysLogHandler.LOG_AUTHPRIV
            )
            handler.setFormatter(logging.Formatter("shoald: %(message)s"))
        else:
            Path(place).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            handler = _File(place)
    except OSError as error:
        raise Unavailable(f"can't write the audit log to {place}: {error.strerror or error}") from error
    handler.handleError = _failed  # type: ignore[method-assign]
    return handler


def _failed(record: logging.LogRecord) -> None:
    log.exception("a line of the audit log is lost", extra={"line": record.getMessage()})
