"""`python -m shoal.tools.doctor.report DATA_ROOT CLUSTER_PORT DATA_PORT [RUN_DIR]` prints findings as JSON.

shoald runs it as a process of its own: it can be ended when it takes too long, and shoald goes on meanwhile.
Without arguments, the usual settings file says where shoald is.
"""

import sys
from pathlib import Path

import msgspec

from cluster.protocol.diagnosis import NodeFinding
from shoal.tools.doctor.checks import examine
from shoal.tools.doctor.findings import Level
from shoal.tools.doctor.inspection import look
from shoal.tools.doctor.machine import Place


def findings(place: Place | None) -> list[NodeFinding]:
    """Check this machine, and return the findings that are not OK."""
    names = NodeFinding.__struct_fields__
    return [
        NodeFinding(**{name: getattr(finding, name) for name in names})
        for finding in examine(look(place))
        if finding.level is not Level.OK
    ]


def _place(root: str, cluster_port: str, data_port: str, *run_dir: str) -> Place:
    return Place(Path(root), (), int(cluster_port), int(data_port), *map(Path, run_dir))


if __name__ == "__main__":
    found = findings(_place(*sys.argv[1:]) if sys.argv[1:] else None)
    sys.stdout.buffer.write(msgspec.json.encode(found))
