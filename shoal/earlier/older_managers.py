"""Warns of the options that managers of an earlier release store as any label, and ignore."""

from collections.abc import Iterable
from contextlib import suppress

from cluster.errors import Conflict, ShoalError
from cluster.extensions.affinity import LABEL as AFFINITY
from cluster.extensions.affinity import affinity
from cluster.extensions.registry import option_of
from cluster.objects.formats import Format
from shoal.cli.output import eprint
from shoal.client.engine.requests import Engine, OlderEngine
from shoal.compose.stack import Stack
from shoal.earlier.upgrade.releases import introduced


def warn_of_ignored_options(engine: Engine, labels: Iterable[str]) -> None:
    """Warn of the options among these labels for which a manager is too old."""
    needed = {label: introduced(label) for label in sorted(labels) if option_of(label) is not None}
    if max(needed.values(), default=Format.FIRST) is Format.FIRST:
        return
    with suppress(ShoalError):  # the write goes on without the warning, and reports its own errors
        for who, known in _managers(engine):
            if ignored := [label for label, since in needed.items() if since > known]:
                eprint(
                    f"warning: {who} is too old for {', '.join(ignored)}, which has no effect while it "
                    "leads: upgrade the managers with `shoal upgrade FILE`"
                )


def check_groups(engine: Engine, stack: Stack) -> None:
    """Raise Conflict if a manager would spread tasks that share a volume: an older one refuses no label."""
    grouped = [each.spec.name for each in stack.services if affinity(each.spec.labels)]
    if grouped and (old := too_old_for(engine, AFFINITY)):
        raise Conflict(
            f"{old[0]} is too old to keep the affinity groups of {', '.join(grouped)} with their volumes: "
            'upgrade the managers, or constrain these services to one node and set x-shoal: {affinity: "off"}'
        )


def too_old_for(engine: Engine, label: str) -> list[str]:
    """Name the managers that would ignore an option; none if the user may not ask."""
    with suppress(ShoalError):
        return [who for who, known in _managers(engine) if introduced(label) > known]
    return []


def _managers(engine: Engine) -> list[tuple[str, int]]:
    """Return the managers with the formats of their releases. Earlier ones are told apart by their routes."""
    with suppress(OlderEngine):
        nodes = engine.get("/shoal/cluster/format")["Nodes"]
        known = (node for node in nodes if node["Role"] == "manager" and node["Format"])
        return [(f"manager {node['Hostname']}", node["Format"]) for node in known]
    with suppress(OlderEngine):
        engine.get("/shoal/overview")
        return [("the manager", Format.SECOND)]
    return [("the manager", Format.FIRST)]
