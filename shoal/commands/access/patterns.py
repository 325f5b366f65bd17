"""The commands for users and quotas send a pattern of stacks only to managers that know patterns."""

from collections.abc import Iterable

from cluster.engine_json import Json
from cluster.errors import Unavailable
from cluster.objects.formats import Format
from cluster.validation.stack_pattern import is_pattern
from shoal.cli.session import Session


def managers_before(status: Json, needed: Format) -> list[str]:
    """Name the managers that are not known to read a format. `status` is the cluster's format, whose
    `OlderManagers` also has those that lack only a later one."""
    formats = {node["Hostname"]: node["Format"] for node in status.get("Nodes", ())}
    return [name for name in status["OlderManagers"] if formats.get(name, 0) < needed]


def check_patterns(session: Session, stacks: Iterable[str]) -> bool:
    """Return whether there is a pattern among these stacks.

    Raises InvalidArgument for an odd one; Unavailable if a manager would store it as a name.
    """
    if not list(filter(is_pattern, stacks)):
        return False
    state = session.engine.get("/shoal/cluster/format")
    if managers_before(state, Format.FOURTH) or state["Newest"] < Format.FOURTH:
        raise Unavailable("a manager is an older Shoal, which knows no patterns of stacks: upgrade it first")
    return True
