"""POST /containers/{id}/attach and /resize serve a container's standard streams and terminal."""

import asyncio
from contextlib import aclosing, suppress

from aiohttp import web

from cluster.api.request import api_version, flag, integer
from cluster.api.rules import ADMIN, OPERATOR
from cluster.errors import Conflict, InvalidArgument
from cluster.protocol.log_lines import framed
from worker.api import old_clients
from worker.api.container.interactive import Pair, carry, detach_keys
from worker.api.http import add_route, frame
from worker.api.shielded import while_client_waits
from worker.containers.containers import Containers
from worker.containers.lost_output import is_foreground_run
from worker.engine import Engine
from worker.http.hijack import Done, Hijacked
from worker.logs.format import STDERR
from worker.logs.reader import LogQuery
from worker.model.container import ContainerConfig, ContainerStatus

_NOTICE_SECONDS = 0.2
"""A client that does not read delays the daemon's end by no more than this."""


def routes(app: web.Application, engine: Engine, containers: Containers) -> None:
    """Register the attach and resize routes."""
    handlers = _Handlers(engine, containers)
    add_route(app, "POST", "/containers/{name:.+}/attach", handlers.attach, ADMIN)
    add_route(app, "POST", "/containers/{name:.+}/resize", handlers.resize, OPERATOR)
    app.on_shutdown.append(handlers.announce_stop)


class _Handlers:
    def __init__(self, engine: Engine, containers: Containers) -> None:
        self._engine, self._containers = engine, containers
        self._runs: dict[Hijacked, ContainerConfig] = {}

    async def announce_stop(self, _: web.Application) -> None:
        """Tell the clients of `docker run --rm` where the rest of their output will be."""
        await asyncio.gather(*(self._announce(client, config) for client, config in self._runs.items()))

    async def _announce(self, client: Hijacked, config: ContainerConfig) -> None:
        where = self._containers.lost_output.whereabouts(config)
        text = f"shoald stops, and container {config.name} runs on; {where}".encode()
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(_NOTICE_SECONDS):
                await client.write(b"\r\n%b\r\n" % text if config.tty else frame(STDERR, text + b"\n"))

    async def _carry(self, client: Hijacked, config: ContainerConfig, pair: Pair, keys: bytes) -> bool:
        if is_foreground_run(config):
            self._runs[client] = config
        try:
            return await carry(client, pair, keys=keys if config.tty else None)
        finally:
            self._runs.pop(client, None)

    @while_client_waits
    async def attach(self, request: web.Request) -> web.StreamResponse:
        config, state = self._containers.find(request.match_info["name"])
        if state.status is ContainerStatus.PAUSED:
            raise Conflict(f"container {config.id} is paused, unpause the container before attach")
        keys = detach_keys(request.query.get("detachKeys", ""))
        streams = frozenset(n for n, name in ((1, "stdout"), (2, "stderr")) if flag(request, name))
        stdin, follow = flag(request, "stdin") and config.open_stdin, flag(request, "stream")
        kind = old_clients.stream_type(api_version(request), tty=config.tty)
        attachments = self._containers.attachments
        attached = attachments.attach(config.id, running=state.running) if follow else None
        self._engine.events.container("attach", config)
        try:
            async with Hijacked(request, {"Content-Type": kind}) as client:
                if flag(request, "logs"):
                    await self._replay(client, config, streams)
                if attached is not None:
                    pair = Pair(attached, raw=config.tty, stdin=stdin, streams=streams)
                    if await self._carry(client, config, pair, keys):
                        self._engine.events.container("detach", config)
        except (ConnectionError, asyncio.CancelledError):
            pass  # the client has gone
        finally:
            if attached is not None:
                attachments.forget(config.id, attached)
        return Done()

    async def _replay(self, client: Hijacked, config: ContainerConfig, streams: frozenset[int]) -> None:
        query = LogQuery(stdout=1 in streams, stderr=2 in streams)
        async with aclosing(self._engine.logs.batches(config.id, query)) as batches:
            async for batch in batches:
                await client.write(b"".join(framed(batch, raw=config.tty)))

    async def resize(self, request: web.Request) -> web.Response:
        config, state = self._containers.find(request.match_info["name"])
        height, width = size(request)
        if not state.running:
            raise Conflict(f"container {config.id} is not running")
        await asyncio.to_thread(self._engine.runtime.resize, config.id, height, width)
        told = {"height": str(height), "width": str(width)}
        self._engine.events.container("resize", config, told)
        return web.Response(status=200)


def size(request: web.Request) -> tuple[int, int]:
    """Return the terminal's height and width from the query's `h` and `w`."""
    height, width = integer(request, "h", 0), integer(request, "w", 0)
    if not (0 <= height < 1 << 16 and 0 <= width < 1 << 16):
        raise InvalidArgument("a terminal's height and width are from 0 to 65535")
    return height, width
