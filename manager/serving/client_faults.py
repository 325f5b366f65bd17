"""This log filter quiets an HTTP server about clients that disconnect or do not speak HTTP."""

import logging

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError


class _ClientFaults(logging.Filter):
    """What clients do wrong, or their going away, is not this daemon's trouble: a line, no traceback."""

    def filter(self, record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, ConnectionError | HttpProcessingError | web.RequestPayloadError):
            record.levelno, record.levelname = logging.INFO, "INFO"
            record.exc_info = None
            record.error = " ".join(str(error).split())
            record.msg, record.args = "a request broke off", ()
        return True


_FAULTS = _ClientFaults()


def requests_log(name: str) -> logging.Logger:
    """Return the logger of that name, for a server's own errors."""
    log = logging.getLogger(name)
    log.addFilter(_FAULTS)
    return log
