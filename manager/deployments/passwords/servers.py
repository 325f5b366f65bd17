"""Deployments and restores know the login variables of these servers. Pure."""

import posixpath
from typing import NamedTuple

from cluster.objects import Service
from cluster.spec import Mount
from cluster.volumes.image_volumes import slug
from manager.deployments.passwords.variables import container_of
from manager.orchestrator.jobs.job import is_job


class Server(NamedTuple):
    """A server's official `images` keep its data in `folder`, and make its users from these variables."""

    images: tuple[str, ...]
    folder: str
    names: tuple[str, ...]
    passwords: tuple[str, ...]
    offline: bool = False
    """It lets nobody in without the earlier password, so a restore starts its own on the stopped volume."""

    def runs_in(self, service: Service, path: str) -> bool:
        """Return whether a service is this server. Clients have the same variables, but not its folder.

        It writes data at `path`, which is spelt as in the name of an image's volume.
        """
        if is_job(service):
            return False
        image = service.spec.task_template.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        container = container_of(service)
        program = next(iter(container.command or container.args or ()), image)
        is_official = image in self.images and program.startswith((image, "-"))
        return is_official or f"{path}.".startswith(f"{self.folder.strip('/').replace('/', '.')}.")


POSTGRES = Server(
    ("postgres",),
    "/var/lib/postgresql",
    ("POSTGRES_USER", "POSTGRES_DB"),
    ("POSTGRES_PASSWORD",),
)
RABBITMQ = Server(
    ("rabbitmq",),
    "/var/lib/rabbitmq",
    ("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_VHOST"),
    ("RABBITMQ_DEFAULT_PASS",),
)
MYSQL = Server(
    ("mysql", "mariadb"),
    "/var/lib/mysql",
    ("MYSQL_USER", "MYSQL_DATABASE", "MARIADB_USER", "MARIADB_DATABASE"),
    ("MYSQL_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"),
    offline=True,
)
SERVERS = (POSTGRES, RABBITMQ, MYSQL)


def data_path(service: Service, source: str, mount: Mount | None) -> str:
    """Return the mount's path as it is spelt in the name of an image's volume, SERVICE.PATH.SLOT."""
    if mount is None:
        return source.removeprefix(f"{service.spec.name}.").rpartition(".")[0]
    return slug(posixpath.normpath(mount.target).lstrip("/"))
