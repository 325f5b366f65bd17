"""`shoal upgrade` over real ssh.

Playground hosts share one file system and have no systemd, so apt-get is a stand-in there that restarts the
host's daemon with the package's code. A package holds only the name of the folder with its code.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.manual.blocks import block
from tests.support import ssh
from tests.support.releases import MixedCluster, code_of

_ROOT = Path(__file__).parents[2]
_APT = """#!/bin/sh
for file; do :; done
hostname >>{log}
if [ -e {log}.fails-$(hostname) ]; then echo "shoald does not start"; exit 1; fi
starts() {{ grep -o '"starts":[0-9]*' {hosts}/$(hostname)/daemon.status; }}
before=$(starts)
cat "$file" >{mark}
kill -HUP 1
answers() {{ curl -sf --unix-socket {hosts}/$(hostname)/{socket} http://docker/_ping; }}
until [ "$(starts)" != "$before" ] && answers; do sleep 0.1; done
"""
_DPKG = """#!/bin/sh
mkdir -p "$3/opt/bin"
touch "$3/opt/bin/shoald"
printf '#!/bin/sh\\nshift\\nPYTHONPATH=%s exec {python} -P "$@"\\n' "$(cat "$2")" >"$3/opt/bin/python"
chmod +x "$3/opt/bin/python"
"""


class Operator:
    """Somebody at a manager, who has a release and can log in everywhere."""

    def __init__(self, cluster: MixedCluster, folder: Path, shell: ssh.SecureShell) -> None:
        self.cluster, self._folder, self._log = cluster, folder, folder / "log"
        self._log.touch()
        host = cluster.playground.host("host1")
        apt = folder / "apt-get"
        socket = host.socket.relative_to(host.log.parent)
        mark = cluster.upgraded_mark("$(hostname)")
        apt.write_text(_APT.format(log=self._log, hosts=host.log.parents[1], socket=socket, mark=mark))
        client = folder / "ssh"
        client.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -l root {shell.client_options} "$@"\n')
        dpkg = folder / "dpkg-deb"
        dpkg.write_text(_DPKG.format(python=sys.executable))
        for program in (apt, dpkg, client):
            program.chmod(0o755)
        for name in cluster.hosts:
            shell.start(name)
            as_installed = f"mount --bind {apt} /usr/bin/apt-get; mount --bind {dpkg} /usr/bin/dpkg-deb"
            done = cluster.playground.run(name, ["sh", "-ec", as_installed])
            assert done.returncode == 0, done.stderr

    def upgrade(self, words: str = "", *, to: str = "", by: str = "") -> tuple[int, str]:
        """Type the manual's command; return its status, and what it says.

        Args:
            to: the release in the package, if not today's code.
            by: the release whose `shoal` command it is, if not today's.
        """
        (self._folder / "shoal_1.deb").write_text(str(code_of(to) if to else _ROOT))
        text = block("docs/how-to/upgrade.md", "shoal upgrade").text.strip()
        shoal = f"PYTHONPATH={code_of(by) if by else _ROOT} {sys.executable} -P -m shoal.cli.main"
        script = f'cd {self._folder}; PATH={self._folder}:$PATH; shoal() {{ {shoal} "$@"; }}; {text} {words}'
        done = self.cluster.playground.run("host1", ["sh", "-c", script], timeout=240)
        return done.returncode, done.stdout + done.stderr

    def break_installer(self, host: str) -> None:
        """Let every installation on a host fail."""
        self._log.with_name(f"log.fails-{host}").touch()

    def installed(self) -> list[str]:
        """Return the hosts that were given a package since the last call."""
        lines = self._log.read_text().splitlines()
        self._log.write_text("")
        return lines


@contextmanager
def operator_of(cluster: MixedCluster, folder: Path) -> Iterator[Operator]:
    """Yield an operator at host1, or skip the test where there is no sshd."""
    if ssh.server() is None:
        pytest.skip("there is no sshd to log in by: setup/tests unpacks one")
    shell = ssh.SecureShell(cluster.playground, folder)
    try:
        yield Operator(cluster, folder, shell)
    finally:
        shell.stop()
