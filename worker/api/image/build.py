"""`POST /build` builds an image from a Dockerfile and streams the legacy builder's progress lines."""

import asyncio
import base64
import json
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiohttp import web

from cluster.api.request import flag, integer
from cluster.api.rules import ADMIN
from cluster.errors import InvalidArgument, NotImplementedHere, ShoalError
from cluster.values.reference import Reference
from worker import node
from worker.api.http import JSONStream, add_route
from worker.api.image import build_session
from worker.api.image.build_lines import Lines
from worker.api.image.build_session import Uploads, named, received
from worker.api.shielded import while_client_waits
from worker.build import support
from worker.build.builder import Builder
from worker.build.options import BuildClient, BuildOptions, CommandFailed
from worker.build.process.running import Runner
from worker.build.workspace import in_threads
from worker.containers.request import HostConfig
from worker.engine import Engine
from worker.images.distribution.auth import RegistryAuth
from worker.images.engine_json import error_line
from worker.images.errors import NoSuchImage
from worker.images.oci.digest import short
from worker.images.oci.manifest import Platform, parse_platform
from worker.images.store import ImageStore

if TYPE_CHECKING:
    from worker.buildkit.control import Control

_HUB = "index.docker.io/v1/"


def routes(app: web.Application, engine: Engine, builder: Builder, control: "Callable[[], Control]") -> None:
    """Register the route of `POST /build`."""
    uploads = Uploads()

    @while_client_waits
    async def build(request: web.Request) -> web.StreamResponse:
        tags = [Reference.parse(tag) for tag in request.query.getall("t", []) if tag]
        warnings = _check(request)
        if request.query.get("version", "") == "2":
            return await build_session.build(request, control(), engine.images, tags, uploads, warnings)
        async with in_threads(builder.workspaces.folder) as folder, builder.processes.started() as process:
            order = await _order(request, builder, folder, process)
            stream, lines = JSONStream(request), Lines(quiet=flag(request, "q"))
            lines.warnings += warnings + await _unused(order)

            async def work() -> None:
                try:
                    image = await builder.build(order, lines)
                    for tag in tags:
                        await engine.images.tag(image.id, tag.familiar)
                    if lines.quiet:
                        lines.add({"stream": f"{image.id}\n"})
                        return
                    for warning in lines.warnings:
                        lines.add({"stream": f"[Warning] {warning}\n"})
                    lines.add({"aux": {"ID": image.id}})
                    lines.add({"stream": f"Successfully built {short(image.id)}\n"})
                    for tag in tags:
                        lines.add({"stream": f"Successfully tagged {tag.familiar}\n"})
                finally:
                    lines.end()

            working = asyncio.create_task(work())
            try:
                async for line in lines:
                    await stream.send(line)
                await working
            except (ShoalError, OSError) as error:
                await (stream.send(_failure(error)) if lines.begun else stream.fail(error, _failure(error)))
            finally:
                working.cancel()
                await asyncio.wait((working,))
            return await stream.finish()

    add_route(app, "POST", "/build", build, ADMIN)


def _failure(error: Exception) -> dict[str, Any]:
    line = error_line(error)
    if isinstance(error, CommandFailed):
        line["errorDetail"]["code"] = error.status
    return line


def _check(request: web.Request) -> list[str]:
    """Return the warnings for the query's parameters. Raises NotImplementedHere, InvalidArgument."""
    if flag(request, "squash"):
        raise NotImplementedHere("squash is not supported")
    if request.query.get("version", "") != "2" and request.query.get("outputs", "") not in ("", "[]", "null"):
        raise NotImplementedHere("--output needs BuildKit's protocol: DOCKER_BUILDKIT=1")
    names = support.given(request.query)
    if "rm" in request.query and not flag(request, "rm") and request.query.get("version", "") != "2":
        names.append("rm=false")
    return support.QUERY.check(names)


async def _unused(order: BuildOptions) -> list[str]:
    """Return the warnings for build arguments, and for a foreign frontend, which dockerd ignores here too."""
    warnings = support.ATTRIBUTES.check(f"build-arg:{name}" for name in support.given(order.arguments))
    try:
        chosen = order.arguments.get("BUILDKIT_SYNTAX", "")
        await order.runner.run(support.check_frontend, order.dockerfile, chosen)
    except InvalidArgument as error:
        warnings.append(str(error))
    return warnings


async def _order(request: web.Request, builder: Builder, folder: Path, process: Runner) -> BuildOptions:
    from worker.build import reading  # as in the builder: most nodes never build
    from worker.build.sources import context, remote

    query = request.query
    if url := query.get("remote", ""):
        files = await process.call(remote.fetch, url, folder, named(request, "buildargs"))
    else:
        files = folder / "context"
        files.mkdir()
        (await received(request, folder / "sent")).close()
        await process.run(reading.unpack, folder / "sent", files)
    machine = Platform(node.architecture(), "linux")
    text, _ = await process.run(context.prepare, files, query.get("dockerfile", ""), texts=True)
    return BuildOptions(
        dockerfile=text,
        context=files,
        arguments=named(request, "buildargs"),
        target=query.get("target", ""),
        labels=named(request, "labels"),
        platform=parse_platform(query["platform"]) if query.get("platform") else machine,
        platform_given=bool(query.get("platform")),
        hostname=named(request, "buildargs").get("BUILDKIT_SANDBOX_HOSTNAME", ""),
        cached=not flag(request, "nocache") and _may_use_cache(request, builder.engine.images),
        pull=flag(request, "pull"),
        legacy=True,
        host=HostConfig(
            network_mode=query.get("networkmode", "") or "default",
            extra_hosts=[each for each in query.getall("extrahosts", []) if each] or None,
            memory=integer(request, "memory", 0),
            memory_swap=integer(request, "memswap", 0),
            cpu_shares=integer(request, "cpushares", 0),
            cpu_period=integer(request, "cpuperiod", 0),
            cpu_quota=integer(request, "cpuquota", 0),
            cpuset_cpus=query.get("cpusetcpus", ""),
            cpuset_mems=query.get("cpusetmems", ""),
            cgroup_parent=query.get("cgroupparent", ""),
            shm_size=integer(request, "shmsize", 0),
            ulimits=build_session.ulimits(request),
        ),
        client=_Credentials(request.headers.get("X-Registry-Config", "")),
        runner=process,
    )


def _may_use_cache(request: web.Request, images: ImageStore) -> bool:
    """False when the client names images to take the cache from, and none of them is here."""
    names = build_session.cache_from(request)

    def here(name: str) -> bool:
        try:
            images.get(name)
        except (NoSuchImage, InvalidArgument):
            return False
        return True

    return not names or any(here(name) for name in names)


class _Credentials(BuildClient):
    """Those of X-Registry-Config: base64 JSON by the registry's address. Raises InvalidArgument."""

    def __init__(self, header: str) -> None:
        try:
            given = json.loads(base64.urlsafe_b64decode(header + "=" * (-len(header) % 4)) or b"{}") or {}
            self._known = {
                host.removeprefix("https://"): RegistryAuth.of_client(
                    base64.urlsafe_b64encode(json.dumps(auth).encode()).decode()
                )
                for host, auth in given.items()
            }
        except (ValueError, AttributeError) as error:
            raise InvalidArgument(f"X-Registry-Config is not base64url-encoded JSON: {error}") from error

    async def credentials(self, domain: str) -> RegistryAuth | None:
        """Those for a registry."""
        names = (_HUB, "docker.io", "index.docker.io") if domain == "docker.io" else (domain,)
        return next((login for name in names if (login := self._known.get(name)) is not None), None)
