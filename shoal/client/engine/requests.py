"""The `shoal` command and the playground use this small client of the Docker Engine API.

Synchronous, and made of the standard library only, because a command line is waited for by a person.
"""

import errno
import json
import re
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote, unquote, urlencode

from cluster.api.consistency import CONSISTENCY, READ, STALE
from cluster.api.versions import MAX_API_VERSION, parsed, written
from cluster.errors import ERROR_CODE, OVERRIDES, ErrorCode, InvalidArgument, NotFound, ShoalError
from shoal.client.engine import plain_http
from shoal.client.engine.errors import (
    ASK_FOR_TLS,
    CERTIFICATES,
    EngineError,
    EngineNotFound,
    OlderEngine,
    Unanswered,
    Unreachable,
    engine_error,
    log_warning,
)
from shoal.client.engine.keepalive import UPLOAD_TIMEOUT_SECONDS, keep_alive
from shoal.client.engine.plain_http import SWITCHING_PROTOCOLS, Answer
from shoal.client.engine.transport import Transport
from shoal.client.engine.waits import WAITS, Reason

if TYPE_CHECKING:
    from http.client import HTTPResponse

    from shoal.client.engine.tls import TLSFiles


_OWN_ROUTE = re.compile(r"/v[0-9.]+(/shoal/[^?]*)")
_FOLLOWS = r"[?&]follow=(true|1)"
"""Such a stream has no end to wait for."""
_FORMAT = "/shoal/cluster/format"
_T = TypeVar("_T")
_AGAIN = "see what was done, and run the command again"
_NOT_UTF8 = "an argument, variable or path is not valid UTF-8, as the API needs it"
_NO_WAY = (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH, errno.ENETDOWN, errno.ENETRESET)
"""A connection that times out fails with one of these if the network has said why."""

Json = dict[str, Any]
"""This is one object as the Engine API writes it. The command line only displays such objects."""


def json_body(body: object) -> bytes:
    """Encode a request's body. Raises InvalidArgument for text that came from bytes that are not UTF-8."""
    try:
        return json.dumps(body, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise InvalidArgument(_NOT_UTF8) from None
    except (TypeError, ValueError) as error:
        raise InvalidArgument(f"the request is no JSON: {error}") from None


def segment(name: str, what: str = "volume") -> str:
    """Return a name as a part of a path. Raises NotFound for one that would lead to another route."""
    if not name or name.endswith(("/export", "/logs")) or {".", ".."} & set(name.split("/")):
        raise NotFound(f"no {what} can have the name {name!r}")
    return name


class Engine:
    """An Engine is a client of the Engine API at one address.

    Args:
        host: `unix:///path`, `ssh://user@name:port` or `tcp://name:port`.
        tls: files for mutual TLS; only for tcp.
        timeout: seconds to wait for the connection and for each answer; streams wait without limit.
        stale: read the cluster from the engine's own state, at once. What the answers say of that is in
            `labels`.
        headers: to send with each request.
        on_warning: gets what the user should know, such as a turn to another manager.
        prompts: whether ssh may ask for a password or about a host's key.

    Raises:
        InvalidArgument: the address is of no kind that we know.
    """

    def __init__(
        self,
        host: str,
        *,
        tls: "TLSFiles | None" = None,
        timeout: float = 60.0,
        stale: bool = False,
        headers: Mapping[str, str] | None = None,
        on_warning: Callable[[str], None] = log_warning,
        prompts: bool = True,
    ) -> None:
        self.on_warning = on_warning
        self.labels: list[str] = []
        self.on_write: Callable[[str], Mapping[str, str]] | None = None
        """This gets the path of each `request` that is no GET, and returns further headers for it."""
        self.check_write: Callable[[str, Mapping[str, object], object], None] = lambda path, query, body: None
        """This gets the path, query and body of every request that is no GET, and raises to refuse it."""
        self._standing = {**(headers or {}), **({CONSISTENCY: STALE} if stale else {})}
        self._timeout = timeout
        self._transport_to = partial(Transport, tls=tls, on_warning=on_warning, prompts=prompts)
        self._version: str | None = None
        self.newest_version = MAX_API_VERSION
        """No later version of the API is spoken."""
        self._transport = self._transport_to(host)
        self.host = host

    def _aim(self, host: str, *, known_only: bool = False) -> None:
        """Have later connections go to `host`; `known_only` is for ssh's `Login`. Raises InvalidArgument."""
        self.close()
        self.host, self._transport = host, self._transport_to(host, known_only=known_only)

    def close(self) -> None:
        """End the ssh login, if there is one; the end of the process does so, too."""
        self._transport.close()

    def connect(self, timeout: float | None) -> socket.socket:
        """Return a connection to the engine, for the caller to close. All connections are made here.

        Args:
            timeout: seconds to wait in each operation on the socket; None for no limit.

        Raises:
            Unreachable: there is none to be had, and nothing was sent.
        """
        connection = self._transport.open(self._timeout if timeout is None else timeout)
        connection.settimeout(timeout)
        return connection

    def _exchange(
        self, method: str, target: str, body: object, headers: Mapping[str, str], timeout: float
    ) -> Answer:
        """Send a request and return its whole answer. Raises Unreachable, EngineError."""
        if hasattr(body, "read"):
            with self._streamed(method, target, body, headers, timeout) as (head, response):
                return head._replace(body=response.read())
        data, sent = self._prepared(body, headers)
        with WAITS.during(Reason.REQUEST, self.host), ExitStack() as closing:
            connection = closing.enter_context(self.connect(timeout))
            tunnel = self._transport.tunnel
            answer = self._ask(connection, method, target, data, sent)
            if tunnel and answer.reusable:
                closing.pop_all()
                tunnel.keep(connection)  # a new one would start a program on the node
        return self._accepted(answer, target)

    def _prepared(self, body: object, headers: Mapping[str, str]) -> tuple[Any, dict[str, str]]:
        """Return the body as bytes, a file or None, and the headers to send. Raises InvalidArgument."""
        sent = self._standing | dict(headers)
        if body is not None and not isinstance(body, bytes) and not hasattr(body, "read"):
            body, sent["Content-Type"] = json_body(body), "application/json"
        plain_http.check_headers(sent)
        return body, sent

    def _addressed(self, headers: Mapping[str, str]) -> dict[str, str]:
        """Add the headers of every request, unless they are given. Which host it is, `connect` decides."""
        usual = {"Host": self._transport.authority, "Accept-Encoding": "identity"}
        given = {name.lower() for name in headers}
        return {name: value for name, value in usual.items() if name.lower() not in given} | dict(headers)

    def _ask(
        self, connection: socket.socket, method: str, target: str, data: bytes | None, sent: Mapping[str, str]
    ) -> Answer:
        with connection.makefile("rb") as source:
            try:
                connection.sendall(plain_http.encode_request(method, target, self._addressed(sent), data))
                head = plain_http.read_head(source)
            except OSError as error:
                raise self._unanswered(method, error, connection.gettimeout()) from error
            try:
                return plain_http.read_body(source, head, method)
            except OSError as error:
                raise self._broke_off(error) from error

    @contextmanager
    def _streamed(
        self, method: str, target: str, body: object, headers: Mapping[str, str], timeout: float | None
    ) -> Iterator[tuple[Answer, "HTTPResponse"]]:
        from shoal.client.engine.streamed_http import (  # most commands don't wait for it
            HTTPException,
            ask,
            head_of,
        )

        data, sent = self._prepared(body, headers)
        with ExitStack() as closing:
            if not re.search(_FOLLOWS, target):
                closing.enter_context(WAITS.during(Reason.REQUEST, self.host))
            connection = closing.enter_context(self.connect(timeout))
            tunnel = self._transport.tunnel
            if hasattr(body, "read") and not tunnel:
                keep_alive(connection, UPLOAD_TIMEOUT_SECONDS)
            try:
                response = ask(connection, method, target, self._addressed(sent), data)
            except (OSError, HTTPException) as error:
                raise self._unanswered(method, error, timeout) from error
            with response:
                head = head_of(response)
                try:
                    self._accepted(
                        head._replace(body=response.read()) if head.status >= 400 else head, target
                    )
                    yield head, response
                except (HTTPException, ConnectionResetError, ConnectionAbortedError, TimeoutError) as error:
                    raise self._broke_off(error) from error
                except OSError as error:
                    if error.errno not in _NO_WAY:
                        raise  # the caller's own, such as a full disk
                    raise self._broke_off(error) from error
                if tunnel and timeout is not None and head.reusable and response.isclosed():
                    closing.pop_all()
                    tunnel.keep(connection)

    def _accepted(self, answer: Answer, target: str) -> Answer:
        """Note how the answer was read, and return it. Raises EngineError if it is a refusal."""
        if label := answer.headers.get(READ.lower()):
            self.labels.append(label)
            del self.labels[:-1000]  # a client may live for months
        if answer.status < 400:
            return answer
        error = engine_error(answer.status, _message(answer), answer.headers.get(ERROR_CODE.lower()))
        error.overrides = tuple(answer.headers.get(OVERRIDES.lower(), "").split())
        if error.error_code == ErrorCode.TLS_ONLY:
            error.args = (f"{self.host} takes TLS only: {ASK_FOR_TLS}, and use {CERTIFICATES}",)
        if error.error_code == ErrorCode.NO_ROUTE and (own := _OWN_ROUTE.match(target)):
            raise self._without_route(unquote(own[1]))
        raise error

    def _unanswered(self, method: str, error: Exception, timeout: float | None) -> Unreachable:
        """Return the error for a request that was sent and got no answer."""
        why = self._transport.advice(error, timeout or self._timeout)
        return Unanswered(why if method == "GET" else f"{why}. It may have got the request: {_AGAIN}")

    def _broke_off(self, error: Exception) -> Unreachable:
        return Unanswered(f"{self.host} broke off its answer ({error!r}): {_AGAIN}")

    def _without_route(self, path: str) -> EngineError:
        """Return the error for a path that has no route: the engine is not Shoal, or a name in it is odd."""
        if path != _FORMAT:
            with suppress(ShoalError):
                self.get(_FORMAT)
                return EngineNotFound(404, f"nothing can have such a name: {path} is no path of the API")
        return OlderEngine(404, f"this engine is Docker's, or too old a Shoal: it does not have {path}")

    def _prefixed(self, path: str, query: Mapping[str, object] | None) -> str:
        if self._version is None:
            answer = self._exchange("GET", "/_ping", None, {}, self._timeout)
            offered = answer.headers.get("api-version", "")
            if not offered and answer.body.strip() != b"OK":
                raise self._stranger()
            try:
                self._version = written(min(MAX_API_VERSION, parsed(offered)))
            except ValueError:
                self._version = written(MAX_API_VERSION)
        wanted = {key: _query_value(value) for key, value in (query or {}).items() if value is not None}
        try:
            target = quote(path, safe="/:@") + (f"?{urlencode(wanted)}" if wanted else "")
        except UnicodeEncodeError:
            raise InvalidArgument(_NOT_UTF8) from None
        return f"/v{written(min(self.newest_version, parsed(self._version)))}{target}"

    def _stranger(self) -> Unreachable:
        return Unreachable(
            f"what answers at {self.host} is no container engine: check the address "
            "(--host, SHOAL_HOST, DOCKER_HOST)"
        )

    def ping(self, timeout: float = 5.0) -> bool:
        """Return true when an engine answers; never raises for one that doesn't."""
        try:
            self._exchange("GET", "/_ping", None, {}, timeout)
        except (Unreachable, EngineError):
            return False
        return True

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Send one request and return the decoded JSON answer; None when it has no body.

        Args:
            query: values may be strings, numbers, booleans or, for filters, mappings and lists (sent as
                JSON).
            body: what to send as JSON; bytes and files are sent as they are.
            timeout: seconds to wait for this answer, if not the usual ones.

        Raises:
            Unreachable: no engine answers.
            EngineError: it answers with an error.
        """
        if method != "GET":
            self.check_write(path, query or {}, body)
            if on_write := self.on_write:
                headers = {**(headers or {}), **on_write(path)}
        answer = self._exchange(
            method, self._prefixed(path, query), body, headers or {}, timeout or self._timeout
        )
        if not answer.body:
            return None
        if "json" not in answer.headers.get("content-type", ""):
            return answer.body.decode(errors="replace")
        try:
            return json.loads(answer.body)
        except ValueError as error:
            raise self._stranger() from error

    def get(self, path: str, **query: object) -> Any:
        """Send a GET request; keywords are the query."""
        return self.request("GET", path, query=query)

    def post(self, path: str, body: object = None, **query: object) -> Any:
        """Send a POST request with a JSON body; keywords are the query."""
        return self.request("POST", path, query=query, body=body)

    def delete(self, path: str, **query: object) -> Any:
        """Send a DELETE request; keywords are the query."""
        return self.request("DELETE", path, query=query)

    def upgrade(self, path: str, body: object) -> tuple[socket.socket, dict[str, str]]:
        """Send a POST after which the connection is the caller's, who speaks first. Return it, and the
        answer's headers with names in lower case.

        Raises:
            Unreachable: no engine answers.
            EngineError: it answers with an error.
        """
        self.check_write(path, {}, body)
        target = self._prefixed(path, None)
        data, sent = self._prepared(body, {"Connection": "Upgrade", "Upgrade": "tcp"})
        with WAITS.during(Reason.REQUEST, self.host), ExitStack() as closing:
            connection = closing.enter_context(self.connect(self._timeout))
            answer = self._accepted(self._ask(connection, "POST", target, data, sent), target)
            if answer.status != SWITCHING_PROTOCOLS:
                raise Unreachable(f"a proxy before {self.host} does not pass upgraded connections on")
            closing.pop_all()
        return connection, answer.headers

    @contextmanager
    def stream(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
    ) -> Iterator["HTTPResponse"]:
        """Send a request whose answer is read as it comes, without a time limit.

        Raises:
            Unreachable: no engine answers.
            EngineError: it answers with an error.
        """
        if method != "GET":
            self.check_write(path, query or {}, body)
        with self._streamed(method, self._prefixed(path, query), body, headers or {}, None) as (_, response):
            yield response


def _query_value(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, dict | list):
        return json.dumps(value)
    return str(value)


def _message(answer: Answer) -> str:
    try:
        return str(json.loads(answer.body)["message"])
    except (ValueError, KeyError, TypeError):
        return answer.body.decode(errors="replace").strip() or f"HTTP {answer.status} {answer.reason}"


def lines(response: "HTTPResponse") -> Iterator[bytes]:
    """Yield a stream's lines. The response's own iterator takes one that breaks off for complete."""
    for block in _blocks(response):
        *whole, rest = block.split(b"\n")
        yield from (line + b"\n" for line in whole)
        if rest:
            yield rest


def _blocks(response: "HTTPResponse") -> Iterator[bytes]:
    """Yield the whole lines that have arrived, together; and last, a line without an end."""
    rest = b""
    while data := response.read1(65536):
        whole, newline, begun = data.rpartition(b"\n")
        if newline:
            yield rest + whole + newline
            rest = b""
        rest += begun
    if rest:
        yield rest


def json_batches(response: "HTTPResponse", decode: Callable[[bytes], list[_T]]) -> Iterator[list[_T]]:
    """Yield what `decode` makes of the JSON lines that have arrived together. It raises ValueError."""
    for block in _blocks(response):
        try:
            yield decode(block)
        except ValueError as error:
            raise EngineError(500, f"the engine broke off its answer: {_AGAIN}") from error


def json_lines(response: "HTTPResponse") -> Iterator[Json]:
    """Yield the objects of a stream of JSON lines, such as pull progress."""
    for line in lines(response):
        if line.strip():
            try:
                yield json.loads(line)
            except ValueError as error:
                raise EngineError(500, f"the engine broke off its answer: {_AGAIN}") from error


def log_frames(response: "HTTPResponse") -> Iterator[tuple[int, bytes]]:
    """Yield the (stream, bytes) frames of multiplexed logs: 1 is standard output, 2 standard error.

    Raises:
        EngineError: the engine reports an error in the stream (stream 3), or the stream breaks off in a
            frame.
    """
    while header := response.read(8):
        size = int.from_bytes(header[4:8], "big")
        data = response.read(size)
        if len(header) < 8 or len(data) < size:
            raise EngineError(500, "the log stream broke off; run the command again to see the rest")
        if header[0] == 3:
            raise EngineError(500, data.decode(errors="replace").strip())
        yield header[0], data
