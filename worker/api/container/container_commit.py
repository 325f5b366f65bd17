"""`/commit` creates an image from a container."""

from contextlib import nullcontext
from datetime import UTC, datetime

from aiohttp import web

from cluster.api.request import body, flag
from cluster.api.rules import ADMIN
from cluster.errors import InvalidArgument
from cluster.values.reference import tagged
from worker.api.http import add_route, answer
from worker.containers.commit import changed_config
from worker.containers.containers import Containers
from worker.containers.inspection.changes import RUNTIME_PATHS
from worker.containers.record import record_of
from worker.containers.request import Settings
from worker.engine import Engine
from worker.images.changes import apply_changes
from worker.images.oci.config import image_config
from worker.images.tar.upper import Upper


def routes(app: web.Application, engine: Engine, containers: Containers) -> None:
    """Register the route of `/commit`."""

    async def commit(request: web.Request) -> web.Response:
        query = request.query
        name = query.get("container", "")
        if not name:
            raise InvalidArgument("no container is named: give container")
        config, _ = containers.find(name)
        image = engine.images.get(config.image_id)
        record = record_of(config)
        made = changed_config(
            image_config(engine.images.document(image.id)),
            record.settings if record is not None else None,
            await body(request, Settings),
            now=datetime.now(UTC).isoformat().replace("+00:00", "Z"),
            author=query.get("author", ""),
            comment=query.get("comment", ""),
            did=" ".join(config.args),
        )
        made = apply_changes(made, query.getall("changes", []))
        reference = tagged(query.get("repo", ""), query.get("tag", ""))
        freeze = flag(request, "pause", default=True)
        places = [mount.target for mount in config.mounts]
        files = Upper(engine.runtime.upper(config.id), frozenset({*RUNTIME_PATHS, *places}))
        async with engine.runtime.frozen(config.id) if freeze else nullcontext():
            committed = await engine.images.add_layer(files, made, image, reference)
        told = {"comment": made.comment, "imageID": committed.id, "imageRef": reference}
        engine.events.container("commit", config, told)
        return answer({"Id": committed.id}, status=201)

    add_route(app, "POST", "/commit", commit, ADMIN)
