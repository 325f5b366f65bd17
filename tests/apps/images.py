"""The examples' images. Each has what its Dockerfile would give it, without a build on each cluster."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS, Image
from worker.images.oci.config import ImageConfig

EXAMPLE = Path(__file__).parents[2] / "examples/shop"
SHOP = replace(
    PYTHON,
    name="shop",
    tag="latest",
    config=ImageConfig(entrypoint=("python3", "-u", "/shop.py"), env=PYTHON.config.env),
    programs=(EXAMPLE / "shop.py",),
)
IMAGES = (POSTGRES, REDIS, SHOP)


def _patroni(rootfs: Path) -> None:
    POSTGRES.finish(rootfs)
    PYTHON.finish(rootfs)
    (rootfs / "data").mkdir()
    os.chown(rootfs / "data", 999, 999)
    # Compiles what each start would.
    modules = "patroni.__main__, patroni.api, patroni.ctl, patroni.dcs.etcd3, patroni.ha"
    command = ["chroot", str(rootfs), "/usr/bin/python3", "-E", "-c", f"import {modules}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


POSTGRES_HA = EXAMPLE.with_name("postgres-ha")
_PATRONI_NEEDS = (
    *("click", "colorama", "dateutil", "dnspython", "etcd", "pkg-resources", "prettytable", "psutil", "six"),
    *("urllib3", "wcwidth", "yaml", "cdiff|python3-ydiff"),
)
PATRONI = Image(
    "patroni",
    "latest",
    (*POSTGRES.packages, "libc-bin", "curl", "etcd-server", "etcd-client"),
    _patroni,
    ImageConfig(user="postgres", env=(*PYTHON.config.env, "PATRONICTL_CONFIG_FILE=/patroni.yml")),
    (*PYTHON.packages, *PYTHON.modules, "patroni", *(f"python3-{name}" for name in _PATRONI_NEEDS)),
    tuple(
        POSTGRES_HA / each
        for each in ("patroni.yml", "start-patroni.sh", "check-health.sh", "create-app.sh", "start-etcd.py")
    ),
)
