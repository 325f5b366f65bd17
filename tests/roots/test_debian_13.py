"""Real stories on Debian 13's Python, crun, conmon, nftables, HAProxy and restic, on this machine's kernel.

The system is made anew in memory, in mount and process namespaces that end with the test. As one of the
modules that run at once, it makes the machine no busier than any other does.
"""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.roots.root import ENTER, environment

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1800)]

CLONE = Path(__file__).parents[2]
STORIES = (
    "tests/playground/test_secrets.py::test_secrets_and_configs_are_files_in_the_container",
    "tests/playground/test_networks.py::test_names_and_traffic_across_hosts",
    "tests/playground/test_published_ports.py::test_every_host_answers_and_the_client_is_known",
    "tests/playground/test_http_ingress.py::test_each_name_and_path_has_its_service_on_every_node",
    "tests/playground/test_tunnels.py::test_a_command_has_input_signals_and_an_exit_code_and_ends_with_its_client",
    "tests/playground/test_image_backups.py",
)
TOOLS = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "docker")
"""These of the `dev` extra are what the stories import."""

_MAKE = """
mount --make-rprivate /
mount -t tmpfs -o mode=755 tmpfs "$root"
mmdebstrap --variant=apt --mode=root --aptopt='Acquire::Retries "5"' --skip=cleanup/apt/lists \\
  --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \\
  --include=make,mount,procps,busybox,docker-cli,restic trixie "$root"
mkdir "$root/root/shoal"
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - |
  tar -x --no-same-owner -C "$root/root/shoal"
cp /etc/hosts "$root/etc/hosts"
[ -z "$certificates" ] || cp "$certificates" "$root/etc/pip-certificates.pem"
"""
_RUN = """
cd /root/shoal
grep -x VERSION_CODENAME=trixie /etc/os-release
export PIP_COMPILE=false # most modules are never imported
make tutorial
.venv/bin/python -m pip install -q --disable-pip-version-check -c shoal/constraints.txt $tools
# Else three daemons would compile the same files at once, and a confined manager at each of its starts.
.venv/bin/python -c 'import shoal.daemon.main, shoal.daemon.daemon, manager.main'
.venv/bin/python -m compileall -q cluster manager
.venv/bin/python --version; crun --version; conmon --version; nft --version; haproxy -v; restic version
.venv/bin/python -m pytest -q -m '' -p no:hypothesispytest --durations=8 "$@"
"""


def test_stories_on_debian_13(tmp_path: Path) -> None:
    extra = tomllib.loads((CLONE / "pyproject.toml").read_text())["project"]["optional-dependencies"]["dev"]
    settings = {
        "root": str(tmp_path),
        "certificates": os.environ.get("PIP_CERT", ""),
        "tools": " ".join(each for each in extra if re.split("[<>=]", each)[0] in TOOLS),
    }
    if "SUDO_UID" in os.environ:  # by which git trusts the clone's owner
        settings["SUDO_UID"] = os.environ["SUDO_UID"]
    spaces = ("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    done = subprocess.run(
        [*spaces, "sh", "-ec", _MAKE + ENTER + _RUN, "sh", *STORIES],
        cwd=CLONE,
        env=environment() | settings,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0
    assert done.stdout.splitlines()[-1].startswith(f"{len(STORIES)} passed in "), "none may be skipped"
