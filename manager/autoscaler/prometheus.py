"""The autoscaler asks Prometheus for the value of a query
(https://prometheus.io/docs/prometheus/latest/querying/api/)."""

import math

import aiohttp
import msgspec
from yarl import URL

from cluster.pki.tls_files import system_context
from cluster.protocol.connection_errors import reason

_TIMEOUT = aiohttp.ClientTimeout(total=4)
_MAX_BYTES = 1 << 20


class _Sample(msgspec.Struct):
    value: tuple[float, str]


class _Data(msgspec.Struct, rename="camel"):
    result_type: str
    result: msgspec.Raw


class _Answer(msgspec.Struct, rename="camel"):
    status: str
    data: _Data | None = None
    error: str = ""


class Prometheus:
    """This client queries one Prometheus server."""

    def __init__(self, url: str) -> None:
        """url: without the path of the API; empty: there is none."""
        self._url = url.rstrip("/")

    async def ask(self, query: str) -> float | str:
        """Return the sum of what the query finds now, or why there is none."""
        if not self._url:
            return "the leading manager's daemon.json names no `prometheus`"
        try:
            async with (
                aiohttp.ClientSession(
                    connector=aiohttp.TCPConnector(ssl=system_context()), timeout=_TIMEOUT
                ) as http,
                http.get(
                    f"{self._url}/api/v1/query", params={"query": query}, allow_redirects=False
                ) as answer,
            ):
                content = bytearray()
                async for piece in answer.content.iter_any():
                    content += piece
                    if len(content) > _MAX_BYTES:
                        return f"its answer has more than {_MAX_BYTES >> 20} MiB: put sum() around the query"
                return value(bytes(content), answer.status)
        except TimeoutError:
            return "Prometheus does not answer"
        except (aiohttp.ClientError, OSError) as error:
            return f"Prometheus can't be asked at {URL(self._url).origin()}: {reason(error)}"


def value(content: bytes, status: int) -> float | str:
    """Return the value in a response of Prometheus, or why there is none."""
    try:
        answer = msgspec.json.decode(content, type=_Answer)
        if answer.data is None:
            return f"Prometheus refuses it: {answer.error or status}"
        if answer.data.result_type == "scalar":
            values = [float(msgspec.json.decode(answer.data.result, type=tuple[float, str])[1])]
        elif answer.data.result_type == "vector":
            samples = msgspec.json.decode(answer.data.result, type=list[_Sample])
            values = [float(sample.value[1]) for sample in samples]
        else:
            return f"it gives a {answer.data.result_type}, not a number"
    except (msgspec.MsgspecError, ValueError):
        return f"Prometheus answers with status {status}, and with something else than a value"
    if not values:
        return "it finds nothing at present"
    total = sum(values)
    return total if math.isfinite(total) else "its value is no number at present"
