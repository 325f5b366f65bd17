"""A playground's host has no securityfs, so it must not take the machine's AppArmor for its own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.host

ON_A_KERNEL_WITH_APPARMOR = """
from pathlib import Path
from shoal.tools.playground import namespaces
from worker.runtime.security import apparmor

namespaces.mount("tmpfs", Path("/sys/module"), "tmpfs")
apparmor.ENABLED.parent.mkdir(parents=True)
apparmor.ENABLED.write_text("Y")
print("machine:", apparmor.supported())
namespaces._hide_apparmor()
print("host:", apparmor.supported())
"""


def test_a_host_runs_containers_without_the_machines_apparmor() -> None:
    command = ["unshare", "--mount", "--propagation=private", sys.executable, "-c", ON_A_KERNEL_WITH_APPARMOR]
    assert subprocess.check_output(command, text=True).splitlines() == ["machine: True", "host: False"]
