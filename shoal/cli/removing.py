"""Removes several objects; a failure on one does not stop the others."""

from collections.abc import Callable, Iterable

from cluster.errors import ShoalError
from shoal.cli.output import print_line


def remove_each(names: Iterable[str], remove: Callable[[str], object], *, may_lack: bool = False) -> None:
    """Remove all that can be removed, and print their names.

    Args:
        may_lack: one that isn't there is no error.

    Raises:
        ShoalError: what kept the others, a line each.
    """
    problems = []
    for name in names:
        try:
            remove(name)
        except ShoalError as error:
            if not (may_lack and error.status == 404):
                problems.append(str(error))
        else:
            print_line(name)
    if problems:
        raise ShoalError("\n".join(problems))
