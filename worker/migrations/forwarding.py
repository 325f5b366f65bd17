"""A step for the ledger of the host's sysctls, which lies in the exec root."""

import json
from pathlib import Path

from cluster.system.state_files import read_or_report
from netplane.kernel.forwarding import SWITCHES, Origin
from worker.migrations.changes import Change, Write


def claim_forwarding_of_unknown_origin(exec_root: Path) -> list[Change]:
    """Where 0.5.0 could not tell who turned forwarding on, it counts as Shoal's."""
    path = exec_root / "network" / "sysctls.json"
    if (ledger := read_or_report(path, json.loads, "forwarding counts as Shoal's")) is None:
        return []
    unknown = [name for name, each in ledger["forwarding"].items() if each["origin"] == "unknown"]
    for family in unknown:
        ledger["forwarding"][family]["origin"] = Origin.SHOAL
        ledger["changes"].setdefault(family, {})[SWITCHES[family]] = "0", "1"
    return [Write(path, json.dumps(ledger).encode())] if unknown else []
