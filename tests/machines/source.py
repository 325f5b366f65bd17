"""A tree's source takes the place of the installed Shoal's, which is much faster than an upgrade."""

import sys
import tempfile
from pathlib import Path

from tests.machines.group import Group
from tests.machines.workshop import run

PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")
_REPLACE = f"""
cd /opt/shoal/current/lib/python3*/site-packages
systemctl stop shoald; rm -rf {" ".join(PACKAGES)}
tar --extract --no-same-owner --file /run/source.tar; rm /run/source.tar
systemctl enable shoald; sync; systemctl start shoald
"""


def replace_source(group: Group, tree: Path) -> None:
    """Restart the machines' daemons with the code of a tree. The unit and the dependencies stay."""
    run(sys.executable, "-m", "compileall", "-q", *(str(tree / package) for package in PACKAGES))
    with tempfile.NamedTemporaryFile() as archive:
        run("tar", "--create", "--file", archive.name, "--directory", str(tree), *PACKAGES)
        group.each(lambda machine: machine.put(Path(archive.name), "/run/source.tar"))
    group.run(_REPLACE)
