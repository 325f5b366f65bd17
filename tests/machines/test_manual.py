"""The manual's blocks for real machines: they install software, use systemd, accounts, ssh and Ansible."""

import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.machines.cluster import CLONE, Cluster, fetch, from_clone, joining
from tests.machines.conftest import Formed
from tests.machines.image import DOCKER
from tests.machines.machine import Machine
from tests.machines.workshop import run
from tests.manual.blocks import ROOT, Block, block

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

ANN = "useradd --create-home --shell /bin/bash ann"
LAST_LINE = "tail -n 1 $(find /opt/shoal/current/ -path '*/shoal/__init__.py')"


def test_a_user_without_root_comes_from_another_machine(cluster: Cluster) -> None:
    cluster.manager.run(ANN)
    cluster.manager.type(block("docs/how-to/install.md", "sudo usermod -aG docker ann").text)
    trust(cluster.worker, cluster.manager)
    listed = cluster.worker.type(block("docs/how-to/remote-access.md", "export DOCKER_HOST=ssh:").text)
    assert listed.count("Ready") == 2


def trust(client: Machine, server: Machine, user: str = "ann") -> None:
    """Let root of one machine log in on another, or on the same one, by ssh."""
    key = "/root/.ssh/id_ed25519"
    client.run(f"mkdir -p /root/.ssh; test -e {key} || ssh-keygen -q -t ed25519 -N '' -f {key}")
    allow(server, user, client.run(f"cat {key}.pub"))
    client.run(f"ssh-keyscan {server.address} >>/root/.ssh/known_hosts")


def allow(server: Machine, user: str, key: str) -> None:
    """Let whoever has the key log in."""
    folder = f"/home/{user}/.ssh"
    server.run(f"mkdir -p {folder}; echo '{key}' >>{folder}/authorized_keys; chown -R {user}: {folder}")


def test_an_upgrade_from_the_clone(cluster: Cluster) -> None:
    """There is something new to pull, and containers go on."""
    before = cluster.tasks()
    commit = "git -c user.name=me -c user.email=me@example.org commit --quiet --all --message new"
    server = "/srv/shoal.git"
    # `git pull` needs a branch, which a checkout of a release's tag does not have.
    cluster.manager.run(
        f"cd {CLONE}; git checkout --quiet -B tested; git clone --quiet --bare . {server};"
        f"git remote set-url origin {server}; git push --quiet --set-upstream origin tested"
    )
    cluster.manager.run(
        f"git clone --quiet {server} new; cd new;echo '# new' >>shoal/__init__.py; {commit}; git push --quiet"
    )
    cluster.manager.type(block("docs/how-to/upgrade.md", "git pull").text, CLONE)
    assert cluster.manager.run(LAST_LINE) == "# new"
    cluster.check()
    assert cluster.tasks() == before


NEWER = """
import zipfile
from pathlib import Path
(old,) = Path("/srv/wheels").glob("shoal-*.whl")
with zipfile.ZipFile(old) as source, zipfile.ZipFile(old.name, "w") as target:
    for name in source.namelist():
        target.writestr(name, source.read(name) + (b"# newer\\n" if name == "shoal/__init__.py" else b""))
print(Path(old.name).absolute())
"""


def run_upgrade(cluster: Cluster, release: str) -> str:
    """Run `shoal upgrade` on the manager, as a user with sudo on both machines, and return its output."""
    cluster.run(f"id ann || {ANN}; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann")
    for machine in cluster.machines:
        trust(cluster.manager, machine)
    return cluster.manager.type(f"shoal upgrade --login ann {release}")


def upgrade(cluster: Cluster, release: str, mark: str) -> None:
    """Upgrade both machines by ssh, so also the one where it is typed; containers go on.

    `mark`: how the release's main module ends.
    """
    before = cluster.tasks()
    printed = run_upgrade(cluster, release)
    assert "WARNING" not in printed
    assert printed.splitlines()[-1] == "upgraded: machine2, machine1"
    left = "find /var/tmp -name 'shoal-upgrade*'"
    assert cluster.run(f"{LAST_LINE}; {left}") == [mark, mark]
    cluster.check()
    assert cluster.tasks() == before


def test_an_upgrade_from_a_manager(cluster: Cluster) -> None:
    upgrade(cluster, cluster.manager.run(f"python3 - <<'END'{NEWER}END"), "# newer")


SLOW_START = "/etc/systemd/system/shoald.service.d/slow.conf"


def test_an_upgrade_warns_of_replaced_tasks_and_its_advice_keeps_them(cluster: Cluster) -> None:
    """The worker's shoald needs longer to restart than the minute that the managers wait for it."""

    def wheel(mark: str) -> str:
        return cluster.manager.run(f"python3 - <<'END'{NEWER.replace('# newer', mark)}END")

    cluster.worker.run(
        f"mkdir -p $(dirname {SLOW_START}); printf '[Service]\\nExecStartPre=/bin/sleep 65\\n' >{SLOW_START};"
        "systemctl daemon-reload"
    )
    on_manager, on_worker = cluster.tasks()
    printed = run_upgrade(cluster, wheel("# too slow"))
    (warning,) = (line for line in printed.splitlines() if "WARNING" in line)
    assert "stopped on machine2 during its upgrade: web." in warning
    cluster.check()
    assert cluster.tasks()[0] == on_manager
    assert cluster.tasks()[1] != on_worker

    list_tasks, allow_longer, default_heartbeat = re.findall("`(.*?)`", warning)
    assert "Shutdown" in cluster.manager.run(list_tasks)
    cluster.manager.run(allow_longer)
    upgrade(cluster, wheel("# in time"), "# in time")
    cluster.manager.run(f"shoal swarm update --dispatcher-heartbeat {default_heartbeat}")
    cluster.worker.run(f"rm {SLOW_START}; systemctl daemon-reload")
    cluster.check()


REPACKED = f"""
dpkg-deb --raw-extract {CLONE}/dist/shoal_*.deb newest
sed -i '/^Version:/s/$/.1/' newest/DEBIAN/control
echo '# newest' >>$(find newest -path '*/shoal/__init__.py')
dpkg-deb -Znone --build newest newest.deb
"""


def test_upgrades_from_a_manager_with_debian_packages(cluster: Cluster) -> None:
    """From another kind of installation to a package, and from that to a newer one."""
    cluster.manager.type("echo '# packed' >>shoal/__init__.py; make deb; git checkout shoal", CLONE)
    upgrade(cluster, f"{CLONE}/dist/shoal_*.deb", "# packed")
    cluster.manager.type(REPACKED)
    upgrade(cluster, "newest.deb", "# newest")
    for state in cluster.run("dpkg-query --show --showformat '${Status} ${Version}' shoal"):
        assert state.startswith("install ok installed ")
        assert state.endswith(".1")


@pytest.mark.parametrize(
    ("on", "rules", "removal", "off"),
    [
        (
            "ufw --force enable",
            "iptables -S SHOAL-FORWARD",
            block("docs/reference/hosts-and-firewalls.md", "iptables -D FORWARD"),
            "ufw --force reset",
        ),
        (
            "systemctl enable --now firewalld",
            "firewall-cmd --info-zone=shoal",
            block("docs/reference/hosts-and-firewalls.md", "firewall-cmd --permanent --delete-policy"),
            "systemctl disable --now firewalld",
        ),
    ],
)
def test_shoal_is_kept_out_of_a_firewall(
    cluster: Cluster, on: str, rules: str, removal: Block, off: str
) -> None:
    settings = "/etc/shoal/daemon.json"
    worker = cluster.worker
    worker.run(f"{on}; until {rules}; do sleep 1; done")
    worker.run(f"""echo '{{"iptables": false}}' >{settings}; systemctl restart shoald""")
    worker.type(removal.text)
    worker.run(f"sleep 5; ! {rules}")
    worker.run(f"{off}; rm {settings}; systemctl restart shoald")
    cluster.check()


@pytest.fixture
def empty(machines: Formed) -> Cluster:
    """Both machines as they come, without Shoal."""
    machines.whole = False
    machines.cluster.each(Machine.reset)
    machines.cluster.start()
    return machines.cluster


PROJECT = """
mkdir -p /root/site; cd /root/site; echo hello >index.html
printf 'FROM web\\nCOPY index.html /srv/\\nCMD ["httpd", "-f", "-h", "/srv"]\\n' >Dockerfile
echo 'services: {web: {build: ., x-shoal: {http: {host: site.example.org, port: 80, tls: site-tls}}}}' \\
  >compose.yml
openssl req -x509 -newkey rsa:2048 -nodes -keyout ../site.key -out ../site.crt -subj /CN=site.example.org \\
  -addext subjectAltName=DNS:site.example.org
cat ../site.crt ../site.key | shoal secret create site-tls -
shoal ingress enable
shoal deploy --yes --resolve-image never
"""


def test_bare_machines_become_a_cluster_over_ssh(empty: Cluster) -> None:
    """A client without a daemon installs on both machines, as a user with sudo; again, it changes nothing.
    Then it takes a folder to HTTPS."""
    empty.run(f"{ANN}; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann")
    for machine in empty.machines:
        trust(empty.worker, machine)
    empty.worker.run("apt-get install -y python3-venv; python3 -m venv /srv/client")
    empty.worker.run("/srv/client/bin/pip install /srv/wheels/shoal-*.whl")
    text = block("docs/how-to/install.md", "shoal node add").text.replace(" ann@192.0.2.13", "")
    # The client's own machine becomes a node meanwhile, so the cluster is named.
    client = f"export PATH=/srv/client/bin:$PATH SHOAL_HOST=ssh://ann@{empty.manager.address}\n"
    text = client + text
    assert empty.worker.type(text).count("Active") == 2
    state = "systemctl show --property MainPID shoald; readlink /opt/shoal/current"
    before = empty.run(state)
    assert empty.worker.type(text).count("is already a manager") == 2
    assert empty.run(state) == before
    empty.run("docker load --input /srv/images/*.tar")
    assert "https://site.example.org/" in empty.worker.type(client + PROJECT)
    trusting = ssl.create_default_context(cadata=empty.worker.run("cat /root/site.crt"))
    for machine in empty.machines:
        with (
            socket.create_connection((machine.address, 443), 20) as plain,
            trusting.wrap_socket(plain, server_hostname="site.example.org") as secure,
        ):
            secure.sendall(b"GET / HTTP/1.0\r\nHost: site.example.org\r\n\r\n")
            assert secure.makefile("rb").read().endswith(b"\r\nhello\n")


def test_machines_move_from_docker(empty: Cluster) -> None:
    """From a cluster of dockerd's to Shoal. One machine goes back to nothing, and on to the package."""
    empty.run(f"dpkg --install {DOCKER}/*.deb")
    joined = joining(empty.manager.run(f"docker swarm init --advertise-addr {empty.manager.address}"))
    empty.worker.run(joined)
    empty.worker.type(block("docs/how-to/migrate-from-swarm.md", "sudo docker swarm leave").text)
    empty.manager.run("docker swarm leave --force")
    empty.manager.type(
        block("docs/reference/installation.md", "sudo systemctl disable --now docker.socket").text
    )
    for machine in empty.machines:
        machine.type(from_clone(), CLONE)
    remains = "ip link | grep ' sh' || nft list tables | grep shoal || systemctl is-active shoald"
    server = "web httpd -f -h /srv"
    empty.worker.run(f"docker load --input /srv/images/*.tar; docker run -d --name web -p 80:80 {server}")
    assert fetch(empty.worker)
    assert empty.worker.run(remains)
    empty.worker.run("docker rm --force web")
    empty.worker.type(block("docs/how-to/operate.md", "sudo shoal uninstall").text)
    assert empty.worker.run(f"{{ {remains}; }} || true") == "inactive"
    empty.worker.run(f"cd {CLONE}; make deb; mv dist/*.deb /root; cd /; rm -r {CLONE}")
    empty.worker.type(block("docs/how-to/install.md", "sudo apt-get update").text)
    assert "shoal-service" in empty.worker.run("systemctl is-active shoald; ls /usr/local/share/man/man1")
    empty.worker.run("apt-get remove --yes shoal; test ! -e /usr/lib/shoal")
    assert empty.worker.run(f"{{ {remains}; }} || true") == "inactive"
    assert joining(empty.worker.type(block("README.md", "sudo apt-get update").text))
    assert empty.worker.run("shoal node ls --format '{{.Status}}'") == "Ready"


class Controller:
    """This computer as Ansible's controller. It has a clone of its own, and its sudo refuses everything."""

    def __init__(self, home: Path) -> None:
        self.clone, key = home / "shoal", home / "key"
        self._connections = home / ".ansible/cp"
        run("git", "clone", "--quiet", "--no-hardlinks", str(ROOT), str(self.clone))
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
        self.public_key = key.with_suffix(".pub").read_text().strip()
        (home / "sudo").write_text("#!/bin/sh\necho sudo was called on the controller >&2; exit 1\n")
        (home / "sudo").chmod(0o755)
        options = f"-F none -i {key} -o UserKnownHostsFile={home}/known -o StrictHostKeyChecking=no"
        self._environment = {
            "PATH": f"{home}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(home),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_BECOME_ALLOW_SAME_USER": "true",  # treat root as any other user
            "ANSIBLE_SSH_COMMON_ARGS": options,  # ANSIBLE_SSH_ARGS would turn off the reuse of connections
            "ANSIBLE_TIMEOUT": "120",
        }

    def type(self, typed: Block, folder: str = "ansible") -> str:
        """Run a block of the manual and return its output, which is also printed as it comes."""
        lines = []
        with subprocess.Popen(
            ["bash", "-eo", "pipefail", "-c", typed.text],
            cwd=self.clone / folder,
            env=self._environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as shell:
            try:
                for line in shell.stdout or ():
                    print(time.strftime("%T"), line, end="", flush=True)
                    lines.append(line)
            except BaseException:
                os.killpg(shell.pid, signal.SIGTERM)
                raise
        assert shell.returncode == 0, "".join(lines[-50:])
        return "".join(lines)

    def close(self) -> None:
        """End the ssh connections, which Ansible keeps open for a minute after their last use."""
        for path in self._connections.glob("*"):
            subprocess.run(["ssh", "-F", "none", "-S", path, "-O", "exit", "machine"], check=False)


def test_ansible_makes_and_changes_a_cluster(
    empty: Cluster, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> None:
    controller = Controller(tmp_path_factory.mktemp("home"))  # a short path, as ssh keeps sockets there
    request.addfinalizer(controller.close)
    empty.run("useradd --create-home admin; echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin")
    empty.run("apt-get update")  # in an image made just now, the empty lists would count as fresh
    empty.each(lambda machine: allow(machine, "admin", controller.public_key))

    controller.type(block("ansible/README.md", "cd ansible"), ".")
    inventory = controller.clone / "ansible/inventory.yml"
    mine = re.sub(r" +node[23]:.*\n", "", inventory.read_text())
    inventory.write_text(mine.replace("192.0.2.14", empty.worker.address))
    site = block("ansible/README.md", "ansible-playbook -i inventory.yml site.yml")
    controller.type(site)
    assert set(re.findall(r"changed=(\d+)", controller.type(site))) == {"0"}
    assert empty.manager.run("docker node ls").count("Ready") == 2
    tasks = empty.deploy()
    empty.check()

    daemon = "systemctl show --property MainPID shoald"
    daemons = empty.run(daemon)
    with (controller.clone / "shoal/__init__.py").open("a") as source:
        source.write("# newer\n")
    controller.type(block("docs/how-to/upgrade.md", "cd ansible"), ".")
    assert empty.run(LAST_LINE) == ["# newer"] * 2
    for machine, earlier in zip(empty.machines, daemons, strict=True):
        assert machine.run(daemon) != earlier
    empty.check()
    assert empty.tasks() == tasks

    controller.type(block("ansible/README.md", "ansible-playbook -i inventory.yml upgrade.yml"))
    assert empty.manager.run("docker node ls --quiet | wc -l") == "1"
    assert {fetch(empty.manager) for _ in range(10)} == {tasks[0].name}
