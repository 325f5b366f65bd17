"""The demo runs a real registry (the package docker-registry) in the playground's client namespace."""

from pathlib import Path

from cluster.errors import Unavailable
from shoal.tools.demo.packages import download, unpack
from shoal.tools.playground.layout import CLIENT, REGISTRY_NAME
from shoal.tools.playground.playground import Playground

ADDRESS = f"{REGISTRY_NAME}:5000"
_CONFIG = """\
version: 0.1
log: {{level: warn, accesslog: {{disabled: true}}}}
storage: {{filesystem: {{rootdirectory: {storage}}}, delete: {{enabled: true}}}}
http: {{addr: ":5000"}}
"""
_START = """\
setsid {program} serve {config} </dev/null >{log} 2>&1 &
until curl -fs -o /dev/null http://127.0.0.1:5000/v2/; do kill -0 $! || exit 1; sleep 0.05; done
"""
_START_SECONDS = 300.0


def start(playground: Playground, cache: Path) -> None:
    """Start the registry and wait until it answers; it ends with the playground. Raises Unavailable."""
    directory = playground.layout.home(CLIENT) / "registry"
    directory.mkdir(parents=True, exist_ok=True)
    unpack(download(["docker-registry"], cache), directory)
    config = directory / "config.yml"
    config.write_text(_CONFIG.format(storage=directory / "storage"))
    program, log = directory / "usr/bin/docker-registry", directory / "registry.log"
    script = _START.format(program=program, config=config, log=log)
    if playground.run(CLIENT, ["sh", "-c", script], timeout=_START_SECONDS).returncode != 0:
        raise Unavailable(f"the registry did not start: {log.read_text()[-500:]}")
