"""`POST /grpc` and `POST /session` upgrade a connection to BuildKit's protocol."""

from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING

from aiohttp import web

from cluster.api.rules import ADMIN
from cluster.seams import Clock
from worker.api.http import add_route
from worker.api.shielded import while_client_waits
from worker.build.builder import Builder
from worker.http.hijack import Done

if TYPE_CHECKING:
    from worker.buildkit.connection import Service
    from worker.buildkit.control import Control
    from worker.buildkit.sessions import Sessions

SERVICE: "web.AppKey[Callable[[], Service]]" = web.AppKey("service")
"""This key holds what returns the gRPC service, for clients that speak gRPC without an upgrade."""


class BuildKit:
    """This class makes the parts of BuildKit's protocol for its first client: gRPC takes much memory."""

    def __init__(self, builder: Builder, clock: Clock) -> None:
        self._builder, self._clock = builder, clock

    @cached_property
    def sessions(self) -> "Sessions":
        """Return the clients' sessions."""
        from worker.buildkit.sessions import Sessions

        return Sessions()

    @cached_property
    def control(self) -> "Control":
        """Return the control service, which runs the builds."""
        from worker.buildkit.control import Control

        return Control(self._builder, self.sessions, self._clock)

    @cached_property
    def service(self) -> "Service":
        """Return the gRPC methods of the control service."""
        return self.control.service()


def routes(app: web.Application, builder: Builder, clock: Clock) -> "Callable[[], Control]":
    """Add the handlers, and return what gives the control service that runs their builds."""
    parts = BuildKit(builder, clock)
    app[SERVICE] = lambda: parts.service

    @while_client_waits
    async def grpc(request: web.Request) -> web.StreamResponse:
        from worker.buildkit.connection import Grpc

        await Grpc(parts.service).serve(request)
        return Done()

    @while_client_waits
    async def session(request: web.Request) -> web.StreamResponse:
        await parts.sessions.serve(request)
        return Done()

    add_route(app, "POST", "/grpc", grpc, ADMIN)
    add_route(app, "POST", "/session", session, ADMIN)
    return lambda: parts.control
