"""A backup's state is read in today's form, by the chain that migrates the leader's.

The chain loads much of the manager's code, so shoald imports this module only when it opens a backup.
"""

from collections.abc import Callable

from manager.backup.file import Contents, read_as_stored
from manager.migrations.chain import migrated


def read_backup(read: Callable[[int], bytes], secret: str) -> Contents:
    """Read, verify and migrate a whole state file. Raises as `read_as_stored`."""
    contents = read_as_stored(read, secret)
    return contents._replace(view=migrated(contents.view))
