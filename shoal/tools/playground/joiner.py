"""Starts a command as a member of a cgroup."""

from collections.abc import Sequence

from shoal.tools.playground import cgroups

_JOIN = 'while [ "$1" != -- ]; do echo 0 >"$1" || exit; shift; done; shift; exec "$@"'


def joined(cgroup: str, command: Sequence[str]) -> list[str]:
    """Return the command line that runs `command` in a cgroup's leaf. A shell does it, as it starts at
    once."""
    return ["sh", "-c", _JOIN, "sh", *map(str, cgroups.member_lists(cgroup, leaf=True)), "--", *command]
