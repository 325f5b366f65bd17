"""`shoal restore` is the one family of commands that bring something back.

Each also has an earlier spelling beside the commands of its subject, which their help no longer shows.
"""

from copy import copy

import click

from shoal.cli.forms import Group
from shoal.commands.backups import backup_restore
from shoal.commands.cluster import cluster
from shoal.commands.volumes import volume


@click.group(cls=Group)
def restore() -> None:
    """Restore a volume, a stack, the managers or the whole cluster.

    The subcommands `volume`, `stack` and `cluster` restore from a scheduled backup. `managers` restores the
    cluster's state, without volumes, from a file created by `shoal cluster backup`. `set-aside` needs no
    backup: it restores a volume's previous data, which a node kept after an import or a failover.
    """


for _name, _earlier in {
    **backup_restore.restore.commands,
    "managers": cluster.restore,
    "set-aside": volume.restore,
}.items():
    _command = copy(_earlier)
    _command.name, _command.hidden = _name, False
    restore.add_command(_command)
