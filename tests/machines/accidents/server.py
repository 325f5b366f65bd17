"""One small machine that builds and runs the Django application, with default settings."""

import json
import re
import shutil
import tempfile
from pathlib import Path

from tests.apps.real.application import Edit
from tests.apps.real.applications import Django
from tests.apps.real.project import DEPLOY, Result, check_out
from tests.apps.real.visitor import Answer, Request, ask
from tests.machines.cluster import from_wheel
from tests.machines.group import Group
from tests.machines.machine import Machine
from tests.support.cluster import Json

MEMORY_MIB = 1024
_FOLDER = "/root/photos"
_AGENT_STAYS = """
mkdir /etc/systemd/system/agent.service.d
printf '[Service]\\nOOMPolicy=continue\\n' >/etc/systemd/system/agent.service.d/oom.conf
systemctl daemon-reload
"""
"""Like a login session, the tests' shell goes on when the kernel kills one of its commands."""


class Server(Group):
    """Its owner types commands on the machine, in the application's folder. Visitors come over the LAN."""

    application = Django()
    host_name = "photos.example.org"

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.machine = machine
        self.addresses = [machine.address]

    def install(self, images: list[Path]) -> None:
        """Boot the new machine, make it a cluster with these images, and deploy version 1."""
        self.start()
        self.machine.run(_AGENT_STAYS)
        self.machine.type(f"{from_wheel().rstrip()} --yes")  # with HAProxy
        for archive in images:
            self.machine.put(archive, "/root/image.tar")
            self.machine.run("docker load --input /root/image.tar; rm /root/image.tar")
        self.machine.type("shoal swarm init; shoal ingress enable")
        self.release(1)

    def check_out(self, *edits: Edit) -> None:
        """Fill the folder with the application's files, changed by these edits alone."""
        with tempfile.TemporaryDirectory() as scratch:
            folder = Path(scratch, "files")
            check_out(self.application, folder, self.host_name, *edits)
            self.machine.put(Path(shutil.make_archive(str(folder), "tar", folder)), "/run/files.tar")
        self.machine.run(
            f"mkdir -p {_FOLDER}; cd {_FOLDER}; find . -mindepth 1 -delete; tar -xf /run/files.tar"
        )

    def release(self, version: int, *edits: Edit) -> None:
        """Build and deploy a version. Raises CommandFailed."""
        self.check_out(self.application.version(version), *edits)
        self.type(DEPLOY)

    def type(self, command: str) -> str:
        """Type a command in the folder, and return its output. Raises CommandFailed."""
        return self.machine.type(command, _FOLDER)

    def attempt(self, command: str) -> Result:
        """Type a command that may fail."""
        output, _, code = self.type(f"code=0; {command} || code=$?; echo; echo $code").rpartition("\n")
        return Result(int(code), output)

    def ask(self, request: Request, address: str = "") -> Answer:
        """Send a request by the route."""
        return ask(address or self.machine.address, self.host_name, request)

    def health(self) -> Json:
        """Return what `shoal cluster health` reports. If it fails, its message is the status."""
        printed = self.attempt("shoal cluster health --format json").output
        try:
            return json.loads(printed)
        except ValueError:
            return {"Status": printed.strip(), "Problems": [], "ProblemDetails": []}

    def rows(self) -> set[int]:
        """Return the numbers that PostgreSQL has."""
        query = "psql --username=photos --command 'SELECT file FROM photos_photo'"
        return set(map(int, re.findall(r"(\d+)\.jpg", self.type(f"shoal exec photos_db {query}"))))
