"""Three machines make one cluster, which has the images of busybox and PostgreSQL and runs nothing yet."""

import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from shoal.tools.demo.base_images import POSTGRES
from tests.machines.cluster import WAIT_SECONDS, from_wheel, joining
from tests.machines.group import Group
from tests.machines.image import SOURCE, Image, image
from tests.machines.machine import Machine
from tests.machines.source import replace_source
from tests.machines.workshop import scratch, workshop
from tests.support.cluster import eventually
from tests.support.images import build_image

MEMORY_MIB = 1024
FROZEN = "SHOAL_MACHINES_FROZEN"
"""This variable names a folder with a kernel `linux` and a disk `disk`, to be used in the cache's place."""
_NEEDLESS = "ssh.service getty@tty1.service dpkg-db-backup.timer e2scrub_all.timer fstrim.timer"


class Trio(Group):
    """The first `managers` machines are managers. The code of `tree`, if given, replaces the installed code.

    The folder `installed` keeps their disks from before they joined; it is made unless it is there.
    """

    def __init__(
        self, machines: Sequence[Machine], installed: Path, tree: Path | None = None, managers: int = 3
    ) -> None:
        super().__init__(*machines)
        self.managers = self.machines[:managers]
        self._installed, self._tree = installed, tree

    def found(self) -> None:
        """Make the machines a new cluster, whatever they were."""
        self.heal()
        if not self._installed.exists():
            self._install()
        self.each(lambda machine: machine.restore(self._installed))
        self.start()
        if self._tree:
            replace_source(self, self._tree)
        self.run("systemctl enable --now shoald")
        first, *others = self.machines
        first.run("shoal swarm init")
        for machine in others:
            role = "manager" if machine in self.managers else "worker"
            machine.run(joining(first.run(f"docker swarm join-token {role}")))
        self.wait_until_ready()
        self.run("sync")

    def part(self, count: int, managers: int) -> "Trio":
        """Return the first `count` machines, for a cluster of their own. It ends with this one."""
        if not self._installed.exists():
            self._install()
        return Trio(self.machines[:count], self._installed, self._tree, managers)

    def wait_until_ready(self) -> None:
        """Wait until the managers say that all nodes are ready."""
        states = "docker node ls --format '{{.Status}}' 2>/dev/null || true"
        ready = ["Ready"] * len(self.machines)
        eventually("all nodes are ready", lambda: self.ask(states).split() == ready, WAIT_SECONDS, 2)

    def ask(self, script: str) -> str:
        """Run a script on the first manager that has power, and return its output."""
        return next(machine for machine in self.managers if machine.has_power).run(script)

    def named(self, name: str) -> Machine:
        """Return the machine that has this host name."""
        return {machine.name: machine for machine in self.machines}[name]

    def _install(self) -> None:
        """Install Shoal on new machines, load the images, and keep the disks."""
        self.each(Machine.reset)
        self.start()
        self.run(f"systemctl disable --now {_NEEDLESS}")
        self.each(lambda machine: machine.type(from_wheel()))
        with tempfile.TemporaryDirectory(prefix="making-", dir=self._installed.parent) as folder:
            for archive in (build_image(Path(folder)), POSTGRES.archive()):
                self._load(archive)
            self.run("docker load --input /srv/images/*.tar; systemctl disable shoald")
            disks = Path(folder, "disks")
            disks.mkdir()
            self.each(lambda machine: machine.save(disks))
            disks.rename(self._installed)

    def _load(self, archive: Path) -> None:
        self.each(lambda machine: machine.put(archive, "/run/image.tar"))
        self.run("docker load --input /run/image.tar; rm /run/image.tar")


@contextmanager
def three_machines(records: Path) -> Iterator[Trio]:
    """Give three machines without power, which are gone afterwards. What they print stays in `records`."""
    POSTGRES.archive()  # its packages can't be fetched from the machines' LAN
    with ExitStack() as stack:
        if frozen := os.environ.get(FROZEN):
            home = Path(frozen).absolute()
            start = Image(home / "linux", home / "disk")
            disks = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="making-", dir=home)))
        else:
            stack.enter_context(workshop())
            start = image()
            home, disks = start.disk.parent, stack.enter_context(scratch())
        machines = [Machine(number, start, disks, records, MEMORY_MIB) for number in (1, 2, 3)]
        yield stack.enter_context(Trio(machines, home / "installed", SOURCE if frozen else None))
