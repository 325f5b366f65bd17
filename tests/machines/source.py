"""A tree's source takes the place of the installed Shoal's, which is much faster than an upgrade."""

import tempfile
from pathlib import Path

from tests.machines.group import Group
from tests.machines.workshop import run

PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")
_REPLACE = f"""
cd /opt/shoal/current/lib/python3*/site-packages
rm -rf {" ".join(PACKAGES)}
tar --extract --no-same-owner --file /run/source.tar; rm /run/source.tar
/opt/shoal/current/bin/python -I -m compileall -q {" ".join(PACKAGES)}
"""


def replace_source(group: Group, tree: Path) -> None:
    """Give the machines' stopped daemons the code of a tree. The unit and the dependencies stay."""
    with tempfile.NamedTemporaryFile() as archive:
        run("tar", "--create", "--exclude=*.pyc", "--file", archive.name, "--directory", str(tree), *PACKAGES)
        group.each(lambda machine: machine.put(Path(archive.name), "/run/source.tar"))
    group.run(_REPLACE)
