"""Finds the database server that keeps its logins in some of a service's data. Pure."""

import posixpath

from cluster.databases.recognition import engine_of_data
from cluster.databases.table import Engine
from cluster.objects import Service
from cluster.spec import Mount
from cluster.volumes.image_volumes import slug
from manager.orchestrator.jobs.job import is_job


def server_at(service: Service, path: str) -> Engine | None:
    """Return the engine of a service that writes data at this `data_path`, if the engine has `logins`."""
    if is_job(service):
        return None
    engine = engine_of_data(service.spec.task_template, service.spec.labels, path)
    return engine if engine and engine.logins else None


def data_path(service: Service, source: str, mount: Mount | None) -> str:
    """Return the mount's path as it is spelt in the name of an image's volume, SERVICE.PATH.SLOT."""
    if mount is None:
        return source.removeprefix(f"{service.spec.name}.").rpartition(".")[0]
    return slug(posixpath.normpath(mount.target).lstrip("/"))
