"""An application with a past, the accidents that befall its machines, and the writes that must survive."""

import itertools
import logging
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from tests.apps.real.application import Application
from tests.apps.real.project import DEPLOY, Project, version_of
from tests.apps.real.visitor import Request
from tests.apps.stack import soon
from tests.manual.reader import at_a_host
from tests.support.cluster import playground
from tests.support.haproxy import daemon_with_haproxy
from tests.support.restic_keys import lower_key_cost

logger = logging.getLogger(__name__)
logger.setLevel(logging.INFO)

_NEVER = "'0 0 29 2 *'"
_NEW_VERSION = 2
_KEPT_CONNECTIONS = 4
"""Each of a server's processes notices only by a request that its database has restarted."""


class Scene:
    """The application begins on the host `first`, and a drain takes it to `home`. host1 is a manager."""

    def __init__(self, project: Project, share: Path, first: str, home: str) -> None:
        self.project = project
        self.application = project.application
        self.cluster = project.cluster
        self.share = share
        """A folder that outlives the hosts. It has the backups and their passphrase."""
        self.first, self.home = first, home
        self._numbers = itertools.count(1)
        self._expected: dict[str, set[int]] = {volume: set() for volume in self.application.volumes}
        """For each volume, the acknowledged numbers that still exist on some disk."""
        self._in_backup: set[int] = set()
        self._left_by_drain: set[int] = set()

    def shell(self, commands: str, host: str = "host1") -> str:
        """Log in on a host, type commands in the share, and return their output."""
        login = Path(tempfile.mkdtemp(dir=self.share))
        logger.info("%s$ %s", host, commands)
        with closing(at_a_host(self.cluster.playground, login, host)) as reader:
            printed = reader.run(f"cd {self.share}\n{commands}\n")
        logger.info("%s", printed)
        return printed

    # --- before the disaster ------------------------------------------------------------------------------

    def live(self) -> None:
        """Install, back up, release with a migration, and drain, with a write after each."""
        self._pull_images(*self.cluster.hosts)
        self.cluster.playground.engine("host1").post("/shoal/ingress/update", {"Enabled": True})
        if self.first == self.home:
            self.cluster.docker("volume", "create", self._database_volume(), host=self.home)
            self._mount_blank_disk()
        with self._new_tasks_on(self.first):
            self.project.install()
        self._write()
        self._back_up()  # while no node is paused, or a restore would pause it again
        self._write()
        with self._new_tasks_on(self.first):
            self.project.check_out(self.application.version(_NEW_VERSION), *self.application.migration)
            self.project.run(DEPLOY)
            self._write()
        self._drain()
        self.verify()

    def _back_up(self) -> None:
        self.shell(
            "echo 'a long passphrase' > repository.pass\n"
            f"shoal backup setup {self.share}/shoal --shared --passphrase-file repository.pass"
            f" --schedule {_NEVER} --check-schedule {_NEVER}"
        )
        lower_key_cost(Path(self.share, "shoal"), "a long passphrase")
        self.shell("shoal backup now")
        self._in_backup = self._whole_writes()

    def _drain(self) -> None:
        """On a single host, the tasks stop and wait until the drain is taken back."""
        api, database = self.cluster.client().api, self.project.task(self.application.database)["ID"]
        with self._new_tasks_on(self.home):
            self._set_availability("drain", self.first)
            soon("the database stops", lambda: api.inspect_task(database)["Status"]["State"] != "running")
            if self.first == self.home:
                self._set_availability("active", self.home)
            else:
                self._left_by_drain = self._whole_writes()
            for service in api.services():
                name = service["Spec"]["Name"].removeprefix(self.project.full_name(""))
                soon(f"{name} runs on {self.home}", lambda name=name: self.project.host(name) == self.home)

    @contextmanager
    def _new_tasks_on(self, host: str) -> Iterator[None]:
        others = [each for each in self.cluster.hosts if each != host]
        self._set_availability("pause", *others)
        yield
        self._set_availability("active", *others)

    def _set_availability(self, availability: str, *hosts: str) -> None:
        for host in hosts:
            update = ("node", "update", "--availability", availability, host)
            soon(f"{host} is set to {availability}", lambda update=update: self.cluster.docker(*update))

    def _pull_images(self, *hosts: str) -> None:
        """Load the public images, as test hosts reach no registry."""
        for host, image in itertools.product(hosts, self.application.first_images):
            self.cluster.docker("load", "--input", str(image.archive()), host=host, timeout=300)

    # --- accidents ----------------------------------------------------------------------------------------

    def destroy(self, *hosts: str) -> None:
        """Cut the hosts' power, and erase their disks."""
        self.cluster.playground.kill(*hosts)
        for host in hosts:
            shutil.rmtree(self.cluster.playground.host(host).data)
        if self.first in hosts:
            self._left_by_drain = set()
        if self.home in hosts:
            self._lose(*self.application.volumes)

    def install_machines(self, *hosts: str) -> None:
        """Start new machines with the names and addresses of destroyed ones."""
        self.cluster.playground.start(*hosts)
        self._pull_images(*hosts)

    def destroy_manager_state(self) -> None:
        """host1 keeps its volumes and images, and loses its cluster."""
        self.cluster.playground.stop_daemon("host1")
        shutil.rmtree(self.cluster.playground.host("host1").data / "swarm")
        self.cluster.playground.restart_daemon("host1")

    def swap_disk(self) -> None:
        """A blank disk hides the database's, and the database crashes. Its next task must wait."""
        task = self.project.task(self.application.database)
        self._mount_blank_disk()
        self.cluster.docker("kill", task["Status"]["ContainerStatus"]["ContainerID"], host=self.home)
        self._await_waiting_database()
        assert self.shell(f"ls -A {self._database_path()}", self.home) == ""

    def swap_in_snapshot(self) -> None:
        """A snapshot from the database's last run hides its disk. Its next task must wait."""
        database, path = self.project.full_name(self.application.database), self._database_path()
        task = self.project.task(self.application.database)
        # Only the top folder is copied: it has the marks, and the server changes the files below it.
        snapshot = "/run/snapshot"
        self.shell(f"rsync --dirs --perms --xattrs --exclude='*' {path}/ {snapshot}", self.home)
        self.cluster.docker("service", "scale", "--detach", f"{database}=0")
        soon("the database stops", lambda: task["ID"] not in self.shell("docker ps --all", self.home))
        self.shell(f"mount --bind {snapshot} {path}", self.home)
        self.cluster.docker("service", "scale", "--detach", f"{database}=1")
        assert "older copy" in self._await_waiting_database()

    def _await_waiting_database(self) -> str:
        database = self.project.full_name(self.application.database)

        def statuses() -> str:
            return str([each["Status"] for each in self.cluster.tasks(database)[-1:]])

        soon("the next task waits for its volume", lambda: f"volume {self._database_volume()}" in statuses())
        return statuses()

    def return_old_disk(self) -> None:
        """Undo a swap, and wait until the database runs."""
        self.shell(f"umount {self._database_path()}", self.home)
        self.project.task(self.application.database)

    def discard_old_disk(self) -> None:
        """Make `swap_disk` final."""
        self._lose(self.application.volumes[0])

    def _mount_blank_disk(self) -> None:
        self.shell(f"mount -t tmpfs -o mode=755 disk {self._database_path()}", self.home)

    def _database_volume(self) -> str:
        return self.project.full_name(self.application.volumes[0])

    def _database_path(self) -> str:
        return self.cluster.inspect("volume", self._database_volume(), self.home)["Mountpoint"]

    def _lose(self, *volumes: str) -> None:
        for volume in volumes:
            self._expected[volume] = self._in_backup | self._left_by_drain

    # --- what must hold -----------------------------------------------------------------------------------

    def verify(self) -> None:
        """The new release serves through each host, on its schema, takes a write, and has the old ones."""
        self._await_version(_NEW_VERSION)
        self._write()
        self.project.run_in(*self.application.migration_check)
        for volume, numbers in self.application.stored_by_volume(self.project).items():
            assert self._expected[volume] - numbers == set(), f"volume {volume} has lost these writes"

    def verify_backed_up_release(self) -> None:
        """The first release serves through each host, takes a write, and has the old ones."""
        self._await_version(1)
        self._write()

    def _await_version(self, version: int) -> None:
        for address in self.project.addresses:
            soon(
                f"version {version} answers at {address}",
                lambda address=address: version_of(self.project.ask(Request(), address)) == version,
            )

    def _write(self) -> None:
        """Store a new number, and read all that the application must have."""
        for _ in range(_KEPT_CONNECTIONS + 1):
            number = next(self._numbers)
            answer = self.project.ask(self.application.write(number))
            if self.application.lost_connection not in answer.text:
                break
        assert self.application.acknowledges(answer), answer
        for numbers in self._expected.values():
            numbers.add(number)
        # A queue's worker may be behind.
        soon("no write is lost", lambda: self._whole_writes() <= self.application.stored(self.project))

    def _whole_writes(self) -> set[int]:
        return set.intersection(*self._expected.values())


@contextmanager
def scene_with_a_past(
    application: Application, *, hosts: int, managers: int, drain: tuple[str, str]
) -> Iterator[Scene]:
    """Yield the application on a new cluster, after a backup, a release and a drain from host to host."""
    with (
        daemon_with_haproxy() as daemon,
        playground(hosts=hosts, managers=managers, daemon=daemon) as cluster,
    ):
        share = cluster.playground.layout.directory.with_name("share")
        share.mkdir()
        project = Project(application, cluster, share / application.name)
        scene = Scene(project, share, *drain)
        try:
            scene.live()
            yield scene
        except BaseException:
            for question in ("top --once", "volume ls", f"stack ps --no-trunc {application.name}"):
                project.attempt(f"timeout 30 shoal {question}")
            project.attempt("timeout 30 shoal compose logs --tail 10")
            print(cluster.troubles())
            raise
