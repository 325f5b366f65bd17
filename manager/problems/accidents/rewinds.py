"""Reports the writes that a node has lost by a return to a snapshot. Pure."""

from collections.abc import Iterator

from cluster.objects import Node
from cluster.seams import SECOND
from cluster.system.wall_clock import is_recent
from cluster.values.problem import Problem
from manager.problems.nodes import node_kind, of_node
from manager.problems.snapshot import Detector, Snapshot

REWIND_SHOWN = 3600 * SECOND
_ADVICE = (
    "If `shoal backup ls` shows a backup that is newer than the snapshot, restore it before more is written. "
    "If you wanted the older data, do nothing: this warning ends after an hour."
)
REWOUND = node_kind(
    "node-data-rewound",
    meaning="A node has come back with older guarded data than it last reported, as after a restore from a "
    "snapshot. Its tasks run on that data.",
    cure=_ADVICE,
    ended="The warning about older data on node {subject} has ended. That does not bring the writes back.",
    hold=0,
    admins_only=True,
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    for node in snapshot.view.all(Node):
        if (rewind := node.rewind) and is_recent(rewind.noticed_at, snapshot.now, REWIND_SHOWN):
            unnamed = rewind.count - len(rewind.sources)
            names = ", ".join(rewind.sources) + (f" and {unnamed} more" if unnamed else "")
            text = (
                f"Node {node.display_name} has come back with older data in {names}, as after a restore from "
                "a snapshot. Writes since the snapshot are missing."
            )
            yield of_node(node, REWOUND, "rewind", text, _ADVICE)


DETECTOR = Detector((REWOUND,), _detect)
