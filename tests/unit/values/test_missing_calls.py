"""Shoal runs on a Python that was built without Linux's newer calls."""

import subprocess
import sys

_WITHOUT = """
import fcntl, os, signal, subprocess, sys
for module in (fcntl, os, signal):
    for name in dir(module):
        if any(part in name for part in ("memfd", "MFD_", "pidfd", "SEAL", "copy_file_range")):
            delattr(module, name)

import worker.node
from worker.runtime import sealed

memory = os.memfd_create("name", os.MFD_ALLOW_SEALING)
os.write(memory, b"content")
fcntl.fcntl(memory, fcntl.F_ADD_SEALS, sealed._SEALS)
os.lseek(memory, 0, os.SEEK_SET)
copy = os.memfd_create("copy")
print(fcntl.fcntl(memory, fcntl.F_GET_SEALS))
print(os.copy_file_range(memory, copy, 1 << 30), os.get_inheritable(copy))
child = subprocess.Popen(["sleep", "60"])
signal.pidfd_send_signal(os.pidfd_open(child.pid), signal.SIGKILL)
print(child.wait())
try:
    os.pidfd_open(child.pid)
except ProcessLookupError:
    print("gone")
"""


def test_the_calls_are_added():
    printed = subprocess.check_output([sys.executable, "-c", _WITHOUT], text=True)
    assert printed.split() == ["15", "7", "False", "-9", "gone"]
