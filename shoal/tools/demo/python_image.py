"""Builds the web server's image from this machine's Python, without Debian's packages.

Each task answers as that of `web_image` does: "TASK CLIENT VERSION".
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from worker.images.build import install_program, write_archive
from worker.images.oci.config import ImageConfig
from worker.node import architecture

PORT = 80
_PROGRAM = """\
import os, signal, socket, _thread
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
def answer(connection, client):
    with connection:
        connection.recv(65536)
        text = f"{socket.gethostname()} {client.removeprefix('::ffff:')} VERSION\\n"
        head = f"HTTP/1.0 200 OK\\r\\nContent-Type: text/plain\\r\\nContent-Length: {len(text)}\\r\\n\\r\\n"
        connection.sendall((head + text).encode())
server = socket.create_server(("", 80), backlog=1024)
while True:
    connection, (client, *_) = server.accept()
    _thread.start_new_thread(answer, (connection, client))
"""
_LIST = """\
import os, signal, socket, _thread, json, sys
files = [getattr(module, "__file__", None) for module in [*sys.modules.values()]]
print(json.dumps([file for file in files if file]))
"""


def build(out: Path, ref: str, version: str = "1") -> str:
    """Write the image as an archive named `ref`; returns its id."""
    interpreter = Path(sys.executable).resolve()
    listed = subprocess.run(
        [interpreter, "-I", "-S", "-c", _LIST], capture_output=True, text=True, check=True
    )
    with tempfile.TemporaryDirectory(dir=out.parent) as directory:
        rootfs = Path(directory)
        install_program(rootfs, interpreter)
        for name in json.loads(listed.stdout):
            if name.endswith(".so"):
                install_program(rootfs, Path(name))
            else:
                (rootfs / name.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(name, rootfs / name.lstrip("/"))
        (rootfs / "server.py").write_text(_PROGRAM.replace("VERSION", version))
        (rootfs / "server.py").chmod(0o644)
        config = ImageConfig(
            cmd=(os.fspath(interpreter), "-I", "-S", "/server.py"),
            exposed_ports=(f"{PORT}/tcp",),
            architecture=architecture(),
        )
        return write_archive(rootfs, out, ref, config)
