"""`/containers/{id}/exec` and `/exec` run commands in running containers."""

import asyncio
from contextlib import suppress
from typing import Any

import msgspec
from aiohttp import web

from cluster.api.request import api_version, body
from cluster.api.rules import ADMIN, NODE_VIEWER
from cluster.errors import InvalidArgument, NotFound, Unavailable
from worker.api import old_clients
from worker.api.container.container_attach import size
from worker.api.container.interactive import Pair, carry, detach_keys
from worker.api.http import add_route, answer, frame
from worker.api.shielded import while_client_waits
from worker.containers.containers import Containers
from worker.containers.execs import Exec, ExecRequest
from worker.containers.request import words
from worker.engine import Engine
from worker.events import command_line
from worker.http.hijack import Done, Hijacked
from worker.runtime.commands.session import Session
from worker.runtime.spawn import in_dockers_words


class StartRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """This is the body of POST /exec/{id}/start."""

    detach: bool = False
    tty: bool = False
    console_size: list[int] | None = None


def routes(app: web.Application, engine: Engine, containers: Containers) -> None:
    """Register the exec routes."""
    handlers = _Handlers(engine, containers)
    add_route(app, "POST", "/containers/{name:.+}/exec", handlers.create, ADMIN)
    add_route(app, "POST", "/exec/{id}/start", handlers.start, ADMIN)
    add_route(app, "POST", "/exec/{id}/resize", handlers.resize, ADMIN)
    add_route(app, "GET", "/exec/{id}/json", handlers.inspect, NODE_VIEWER)


class _Handlers:
    def __init__(self, engine: Engine, containers: Containers) -> None:
        self._engine, self._containers = engine, containers
        self._execs = containers.execs
        self._execs.notice = self._ended

    def _ended(self, ended: Exec) -> None:
        with suppress(NotFound):  # its container may have been removed with it
            config, _ = self._engine.runtime.get(ended.container_id)
            told = {"execID": ended.id, "exitCode": str(ended.exit_code)}
            self._engine.events.container("exec_die", config, told)

    async def create(self, request: web.Request) -> web.Response:
        config, state = self._containers.find(request.match_info["name"])
        wanted = await body(request, ExecRequest)
        detach_keys(wanted.detach_keys)
        self._containers.must_run(config, state)
        id = self._execs.create(config, state, wanted)
        self._engine.events.container(
            f"exec_create: {command_line(words(wanted.cmd))}", config, {"execID": id}
        )
        return answer({"Id": id}, status=201)

    @while_client_waits
    async def start(self, request: web.Request) -> web.StreamResponse:
        id = request.match_info["id"]
        wanted = await body(request, StartRequest)
        run = self._execs.find(id)
        asked = run.request
        dimensions = wanted.console_size or asked.console_size or [0, 0]
        if len(dimensions) != 2:
            raise InvalidArgument("ConsoleSize is a height and a width")
        stdin = asked.attach_stdin and not wanted.detach
        # As in dockerd, it is the start that says how the client reads.
        headers = {"Content-Type": old_clients.stream_type(api_version(request), tty=wanted.tty)}
        await self._execs.turn(id)
        try:
            session = self._execs.start(id, stdin=stdin, size=(dimensions[0], dimensions[1]))
        except (InvalidArgument, Unavailable) as error:
            if wanted.detach:
                raise
            async with Hijacked(request, headers) as client:  # the docker command reads it nowhere else
                await client.write(_said(str(error), raw=wanted.tty))
            return Done()
        config, _ = self._engine.runtime.get(run.container_id)
        self._engine.events.container(f"exec_start: {command_line(words(asked.cmd))}", config, {"execID": id})
        if wanted.detach:
            await session.started()
            session.drain()
            if session.failure:
                raise InvalidArgument(_refusal(session))
            return web.Response(status=200)
        streams = frozenset(n for n, on in ((1, asked.attach_stdout), (2, asked.attach_stderr)) if on)
        try:
            async with Hijacked(request, headers) as client:
                keys = detach_keys(asked.detach_keys)
                pair = Pair(session, raw=wanted.tty, stdin=stdin, streams=streams)
                if await carry(client, pair, keys=keys if asked.tty else None):
                    self._engine.events.container("exec_detach", config, {"execID": id})
                if session.failure:
                    await client.write(_said(_refusal(session), raw=wanted.tty))
        except (ConnectionError, asyncio.CancelledError):
            pass  # the client has gone
        finally:
            await session.leave()
        return Done()

    async def resize(self, request: web.Request) -> web.Response:
        self._execs.resize(request.match_info["id"], *size(request))
        return web.Response(status=200)

    async def inspect(self, request: web.Request) -> web.Response:
        return answer(exec_json(self._execs.find(request.match_info["id"])))


def _said(sentence: str, *, raw: bool) -> bytes:
    """A sentence of ours in the place of a command's output."""
    line = f"{sentence}\r\n".encode()
    return line if raw else frame(1, line)


def _refusal(session: Session) -> str:
    """Why a command did not run, in the words that clients look for."""
    return f"OCI runtime exec failed: exec failed: {in_dockers_words(session.failure)}: unknown"


def exec_json(execution: Exec) -> dict[str, Any]:
    """Return the body of GET /exec/{id}/json."""
    asked = execution.request
    command = words(asked.cmd)
    process: dict[str, Any] = {
        "tty": asked.tty,
        "entrypoint": command[0],
        "arguments": command[1:],
        "privileged": asked.privileged,
    }
    if asked.user:
        process["user"] = asked.user
    return {
        "ID": execution.id,
        "Running": execution.running,
        "ExitCode": execution.exit_code,
        "ProcessConfig": process,
        "OpenStdin": asked.attach_stdin,
        "OpenStderr": asked.attach_stderr,
        "OpenStdout": asked.attach_stdout,
        "CanRemove": False,
        "ContainerID": execution.container_id,
        "DetachKeys": asked.detach_keys,
        "Pid": execution.session.pid if execution.session is not None else 0,
    }
