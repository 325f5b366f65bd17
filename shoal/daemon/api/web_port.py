"""The web port serves the API and the page by TLS, to holders of a token. It is opened while shoald runs."""

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.defaults import API_TLS_PORT
from cluster.errors import Conflict, ShoalError
from cluster.files import sync_directory
from cluster.pki import tls_files
from cluster.pki.self_signed import host_name, self_signed
from cluster.seams import SECOND, Clock
from cluster.system.state_files import json_of, read_state
from cluster.values import text_file
from shoal.daemon.api.listeners import BACKLOG, HANDSHAKE_TIMEOUT_SECONDS
from shoal.daemon.api.web_certificate import IssuedCertificate, tls_context
from shoal.daemon.auth.callers import TokensOnly
from shoal.daemon.membership import write_file
from shoal.daemon.settings.config import DaemonConfig, api_ports, listeners

log = logging.getLogger("shoal.daemon.web")

_LOOK, _REFRESH = 5 * SECOND, 60 * SECOND
"""The leader is asked for the issued certificate this often: until it has answered, and then."""
_LAST_ANSWER_SECONDS = 1.0
"""Connections outlast their port for so long: one of them may have asked to close it."""


class Settings(msgspec.Struct, frozen=True):
    """The file has these while the port is on. The certificate (PEM) is valid for `names`."""

    port: int
    names: tuple[str, ...] = ()
    certificate: str = ""
    key: str = ""


class WebPort:
    """A listener of the daemon's settings that has TLS and asks for tokens serves in place of its own one."""

    def __init__(
        self,
        config: DaemonConfig,
        file: Path,
        clock: Clock,
        reserve: Callable[[int], Awaitable[None]],
        issued: IssuedCertificate,
    ) -> None:
        """`reserve` keeps services and containers from publishing a port; 0 releases it."""
        self._config, self._file, self._clock, self._reserve = config, file, clock, reserve
        self.issued = issued
        self._configured = [
            each.port for each in listeners(config) if each.tls and config.require_token and not each.role
        ]
        self._settings: Settings | None = None
        self._server: asyncio.Server | None = None
        self._api: web.Server
        self._changing = asyncio.Lock()

    @property
    def port(self) -> int:
        """Return the port at which the page is served now, or 0."""
        if self._settings is None:
            return self._configured[0] if self._configured and self._config.web_page else 0
        serves = self._server is not None or self._settings.port in self._configured
        return self._settings.port if serves else 0

    @property
    def names(self) -> tuple[str, ...]:
        """Return the names in the certificate, if the node has signed it."""
        return self._settings.names if self._settings is not None and self._server is not None else ()

    def certificate(self) -> str:
        """Return the port's certificate (PEM), or "" while it is off. Raises InvalidArgument."""
        if self._settings is not None and self._server is not None:
            return self._settings.certificate
        file = self._config.tlscert
        return tls_files.certificates(text_file.read(file), file) if self.port else ""

    def serves(self, request: web.Request) -> bool:
        """Return whether a request has come by this port."""
        local = request.get_extra_info("sockname")
        return isinstance(local, tuple) and local[1] == self.port

    async def start(self, api: web.Server) -> None:
        """Open the port if it was on. A failure does not keep shoald from starting."""
        self._api = api
        try:
            self._settings = settings = read_state(self._file, json_of(Settings), "the port is unknown")
            if settings is not None and settings.port not in self._configured:
                await self._reserve(settings.port)
                self._server = await self._listen(settings)
        except (ShoalError, OSError) as error:
            log.error("the web port stays closed: run `shoal web` again", extra={"reason": str(error)})

    async def refresh(self) -> None:
        """Fetch the issued certificate while the port is open."""
        if self._server is None:
            self.issued.forget()
        else:
            await self.issued.refresh()

    async def run(self) -> None:
        """Follow the renewals of the issued certificate, until cancelled."""
        while True:
            await self.refresh()
            await self._clock.sleep(_REFRESH if self.issued.answered or self._server is None else _LOOK)

    async def open(self, port: int, names: Sequence[str], own_names: Sequence[str]) -> None:
        """Open the port, or move it; 0: the one that it had. Raises Conflict, InvalidArgument, OSError.

        The certificate stays if it has all `names`. A new one also gets `own_names` and those of the old one.
        """
        wanted = [host_name(name) for name in names]
        async with self._changing:
            old = self._settings or Settings(next(iter(self._configured), API_TLS_PORT))
            new = replace(old, port=port or old.port)
            needs_listener = new.port not in self._configured
            if needs_listener and not (new.certificate and {*wanted} <= {*new.names}):
                listed = tuple(dict.fromkeys((*wanted, *old.names, *map(host_name, own_names))))
                new = Settings(new.port, listed, *self_signed(listed, self._clock.now()))
            if new == old and self.port == new.port and self._settings is not None:
                return
            if self._server is not None and new.port == old.port:
                self._close()
            server = await self._listen(new) if needs_listener else None
            try:
                await asyncio.to_thread(write_file, self._file, msgspec.json.encode(new))
            except OSError:
                if server is not None:
                    server.close()
                raise
            self._close()
            self._settings, self._server = new, server
            await self._reserve(new.port)

    async def switch_off(self) -> None:
        """Close the port and its connections, and forget its certificate. Raises OSError."""
        async with self._changing:
            self._file.unlink(missing_ok=True)
            await asyncio.to_thread(sync_directory, self._file.parent)
            self._close()
            self._settings = None
            await self._reserve(0)
            for connection in self._api.connections:
                if (transport := connection.transport) is not None and TokensOnly.serves(transport):
                    asyncio.get_running_loop().call_later(_LAST_ANSWER_SECONDS, transport.abort)

    def stop(self) -> None:
        """Stop listening, as shoald ends. The port is on again after its start."""
        self._close()

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None

    async def _listen(self, settings: Settings) -> asyncio.Server:
        advice = "choose another with `shoal web --port NUMBER`"
        if settings.port in api_ports(self._config):
            raise Conflict(f"port {settings.port} is among shoald's `hosts`, and takes no logins: {advice}")

        def by_name(connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, _: object) -> None:
            """Clients that dial a name of the node's own certificate may trust only that one."""
            if name and name not in settings.names and (issued := self.issued.context_for(name)):
                connection.context = issued

        context = tls_context(settings.certificate, settings.key)
        context.sni_callback = by_name
        try:
            return await asyncio.get_running_loop().create_server(
                self._api,
                port=settings.port,
                ssl=context,
                ssl_handshake_timeout=HANDSHAKE_TIMEOUT_SECONDS,
                backlog=BACKLOG,
            )
        except OSError as error:
            raise Conflict(f"can't listen on port {settings.port} ({error.strerror}): {advice}") from error


WEB_PORT = web.AppKey("web_port", WebPort)
