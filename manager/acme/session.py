"""A session speaks ACME through certbot's library, whose calls block and so run in threads of their own.

It is only imported when it is needed: the library takes as much memory as a small cluster's state.
"""

import asyncio
import contextlib
import os
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from email.utils import mktime_tz, parsedate_tz
from typing import Any, TypeVar

import josepy
import requests
from acme import errors, messages
from acme.client import ClientNetwork, ClientV2
from requests.adapters import HTTPAdapter

from cluster.files import closing_fd
from cluster.pki.tls_files import as_docker
from cluster.seams import SECOND
from cluster.values.quantities import whole
from manager.acme.decide import MAX_ORDERS
from manager.acme.errors import Refused, Unanswered
from manager.acme.limits import MAX_RETRY_AFTER

R = TypeVar("R")

_TIMEOUT_SECONDS = 20
_LIMITED_FOR = 3600 * SECOND
"""The pause after a rate limit that names none."""
_THREADS = ThreadPoolExecutor(MAX_ORDERS + 2, "acme")
"""A silent authority must not use up the threads that the rest of the manager has."""


class NewOrder(messages.NewOrder):
    """A new order may name the certificate that it replaces (RFC 9773, 5)."""

    replaces: str | None = josepy.field("replaces", omitempty=True)


class _AsDocker(HTTPAdapter):
    """Connections believe an authority's certificate as docker would, on every version of Python."""

    def __init__(self) -> None:
        super().__init__()
        self._context = as_docker(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))  # requests adds the CAs

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        host, pool = super().build_connection_pool_key_attributes(request, verify, cert)
        return host, {**pool, "ssl_context": self._context}


class Session:
    """A session holds the connections to one authority, for one account key or none."""

    def __init__(self, directory: str, ca: str, key: bytes = b"") -> None:
        self._directory = directory
        self._ca = ca
        self._closing = contextlib.ExitStack()
        self._last: requests.Response | None = None
        self.network = ClientNetwork(
            josepy.JWK.load(key) if key else None,
            alg=josepy.ES256,
            user_agent="shoal",
            timeout=_TIMEOUT_SECONDS,
        )
        self.network.session.mount("https://", _AsDocker())
        self.network.session.hooks["response"].append(self._note)
        self.client: ClientV2

    async def __aenter__(self) -> "Session":
        with contextlib.ExitStack() as stack:
            stack.callback(self.network.session.close)
            if self._ca:
                trusted: Any = stack.enter_context(_file(self._ca))  # requests takes a file's name, too
                self.network.verify_ssl = trusted
            directory = await self.call(lambda: ClientV2.get_directory(self._directory, self.network))
            self.client = ClientV2(directory, self.network)
            self._closing = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._closing.close()

    async def post(self, url: str, content: Any, read: Callable[[requests.Response], R]) -> R:
        """Send a signed request, or with None fetch a resource, and read the response. Raises Refused."""
        directory = self.client.directory
        return await self.call(
            lambda: read(self.network.post(url, content, new_nonce_url=directory["newNonce"]))
        )

    async def call(self, request: Callable[[], R]) -> R:
        """Make a call of the library. Raises Refused."""
        try:
            return await asyncio.get_running_loop().run_in_executor(_THREADS, _with_good_nonce, request)
        except requests.exceptions.SSLError as error:
            raise Unanswered(f"its server {self._directory} is not trusted; see `acme-ca`") from error
        except requests.RequestException as error:
            if isinstance(error, ValueError):  # such as a page in place of JSON
                raise Refused(f"{self._directory} does not speak ACME: {error}") from error
            if any(isinstance(cause, socket.gaierror) for cause in _causes(error)):
                raise Unanswered(f"the name of its server {self._directory} is not found") from error
            raise Unanswered(f"its server {self._directory} does not answer") from error
        except (errors.Error, josepy.errors.Error, ValueError, KeyError, TypeError) as error:
            raise self._refusal(error) from error

    @property
    def retry_after(self) -> int:
        """Return the pause that the last response asks for, in ns; 0 for none."""
        text = self._last.headers.get("Retry-After", "") if self._last is not None else ""
        return pause_of(text, int(time.time()))

    def _note(self, response: requests.Response, **_: object) -> None:
        self._last = response

    def _refusal(self, error: Exception) -> Refused:
        status = self._last.status_code if self._last is not None else 0
        if isinstance(error, messages.Error):
            reason = problem(error)
        elif status >= 400:
            reason = f"its server {self._directory} answers with status {status}"
        else:
            reason = f"its answer can't be read: {error or type(error).__name__}"
        refusal = Unanswered(reason) if status >= 500 else Refused(reason)
        if status == 429 or (isinstance(error, messages.Error) and error.code == "rateLimited"):
            refusal.retry_after = self.retry_after or _LIMITED_FOR
            refusal.of_account = "new orders" in reason  # only these words of Let's Encrypt tell the scope
        elif status >= 500:
            refusal.retry_after, refusal.of_account = self.retry_after, True
        return refusal


def pause_of(retry_after: str, now_seconds: int) -> int:
    """Parse a Retry-After header, seconds or a date, into a pause in ns; 0 for a bad one."""
    seconds = whole(retry_after.strip())
    if seconds is None:
        with contextlib.suppress(ValueError, OverflowError, IndexError):
            seconds = mktime_tz(date) - now_seconds if (date := parsedate_tz(retry_after)) else 0
    return min(max(seconds or 0, 0) * SECOND, MAX_RETRY_AFTER)


def problem(error: messages.Error) -> str:
    """Return the authority's own words for a problem."""
    return str(error.detail or error)


def _with_good_nonce(request: Callable[[], R]) -> R:
    """The library tries only twice, and a server may refuse any nonce (RFC 8555, 6.5)."""
    for _ in range(3):
        try:
            return request()
        except messages.Error as error:
            if error.code != "badNonce":
                raise
    return request()


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


@contextlib.contextmanager
def _file(text: str) -> Iterator[str]:
    """A file that is on no disk, with this text."""
    with closing_fd(os.memfd_create("acme-ca")) as descriptor:
        os.write(descriptor, text.encode())
        yield f"/proc/self/fd/{descriptor}"
