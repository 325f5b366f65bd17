"""Identifies the database engine, if any, that stores passwords in one of a service's volumes or folders.

Pure.
"""

import posixpath

from cluster.databases.recognition import engine_of_data
from cluster.databases.table import Engine
from cluster.objects import Service
from cluster.spec import Mount
from cluster.volumes.image_volumes import slug
from manager.orchestrator.jobs.job import is_job


def server_at(service: Service, path: str) -> Engine | None:
    """Return the database engine that keeps its data, including passwords, at `path` in this service.

    `path` is a container path in the slug form that `data_path` returns, such as "var.lib.mysql". Return None
    for a job, or if no such engine is recognised.
    """
    if is_job(service):
        return None
    engine = engine_of_data(service.spec.task_template, service.spec.labels, path)
    return engine if engine and engine.logins else None


def data_path(service: Service, source: str, mount: Mount | None) -> str:
    """Return the container path at which `source` is mounted, as a slug: "var.lib.mysql" for /var/lib/mysql.

    `source` is a volume's name or a host path. `mount` is None for a volume that the image declares. Such a
    volume is named SERVICE.SLUG.SLOT, so the slug is then taken from `source`.
    """
    if mount is None:
        return source.removeprefix(f"{service.spec.name}.").rpartition(".")[0]
    return slug(posixpath.normpath(mount.target).lstrip("/"))
