"""Runs the Ansible playbooks from a playground's client, over ssh."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from shoal.tools.playground.layout import CLIENT
from tests.support import ssh
from tests.support.cluster import Cluster, playground

ROOT = Path(__file__).parents[2]
PLAYBOOKS = ROOT / "ansible"
BIN = Path(sys.executable).parent
GROUPS = {"managers": ("host1", "host2"), "workers": ("host3",)}


class Controller:
    """The machine that Ansible runs on: the playground's client."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self._directory = directory
        self._shell = ssh.SecureShell(cluster.playground, directory)

    def __enter__(self) -> "Controller":
        for host in self.cluster.hosts:
            self._shell.start(host)
        (self._directory / "ansible.cfg").touch()  # not this machine's
        (self._directory / "inventory.json").write_text(json.dumps(self._inventory()))
        return self

    def __exit__(self, *_: object) -> None:
        self._shell.stop()

    def _inventory(self) -> dict[str, object]:
        hosts = {
            host.name: {"ansible_host": host.address, "shoal_socket": host.docker_host}
            for host in self.cluster.playground.hosts()
        }
        common = {
            "ansible_user": "root",
            "ansible_python_interpreter": sys.executable,
            "ansible_remote_tmp": str(self._directory / "remote"),
            "ansible_ssh_common_args": self._shell.client_options,
            "shoal_command": str(BIN / "shoal"),
            "shoal_manage_service": False,
        }
        children = {name: {"hosts": {host: hosts[host] for host in group}} for name, group in GROUPS.items()}
        return {"all": {"vars": common, "children": children}}

    def play(self, playbook: str, *words: str) -> "subprocess.CompletedProcess[str]":
        """Run a playbook; its exit status raises nothing."""
        settings = {
            "ANSIBLE_HOME": self._directory,
            "ANSIBLE_LOCAL_TEMP": self._directory / "local",
            "ANSIBLE_PIPELINING": "true",
            "ANSIBLE_SSH_CONTROL_PATH_DIR": self._directory / "mux",
            "ANSIBLE_CONFIG": self._directory / "ansible.cfg",
            "LC_ALL": "C.UTF-8",
        }
        command = ["env", *(f"{name}={value}" for name, value in settings.items())]
        command += [str(BIN / "ansible-playbook"), "-i", str(self._directory / "inventory.json")]
        return self.cluster.playground.run(CLIENT, [*command, str(PLAYBOOKS / playbook), *words], timeout=240)

    def recap(self, playbook: str, *words: str) -> dict[str, int]:
        """Run a playbook that has to succeed; how many changes it has made on each host."""
        done = self.play(playbook, *words)
        assert done.returncode == 0, done.stdout[-6000:] + done.stderr
        assert "SWMTKN" not in done.stdout + done.stderr, "a join token was shown"
        found = re.findall(r"^(host\d) +: ok=\d+ +changed=(\d+)", done.stdout, re.MULTILINE)
        return {host: int(changes) for host, changes in found}

    def roles(self) -> dict[str, str]:
        """The ready nodes' roles by hostname, from GET /nodes."""
        status, nodes = self.cluster.curl("host1", "GET", "/nodes")
        assert status == 200
        return {
            node["Description"]["Hostname"]: node["Spec"]["Role"]
            for node in nodes
            if node["Status"]["State"] == "ready"
        }


@contextmanager
def three_engines(archive: Path, directory: Path) -> Iterator[Controller]:
    """Yield the controller of three engines that are in no cluster."""
    if not (BIN / "ansible-playbook").exists():
        pytest.skip("ansible-core is not installed: pip install -e '.[dev]'")
    if ssh.server() is None:
        pytest.skip("there is no sshd to log in by: setup/tests unpacks one")
    with (
        playground(hosts=3, managers=0) as cluster,
        Controller(cluster, directory) as controller,
    ):
        cluster.load(archive)
        yield controller
