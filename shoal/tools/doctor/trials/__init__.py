"""A trial runs one of Shoal's operations on a small scale, in namespaces that end with it."""

import json
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from cluster.children import python

ON_OVERLAY = "Shoal's data would be on an overlay itself, as in a container"
"""A trial fails with this reason when the data root is on overlayfs, which can't be an upper layer."""
SECONDS = 15.0
"""All trials together may take this long. They run in parallel, in a second or two on an idle machine."""


def run(names: Sequence[str], data_root: Path, seconds: float = SECONDS) -> tuple[Mapping[str, str], str]:
    """Run the named trials (`shoal.tools.doctor.trials.runner`).

    Returns of each why it failed, or "", without those that did not end in time; and why some are not there.
    """
    command = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--"]
    command += python("shoal.tools.doctor.trials.runner", str(seconds - 1), str(data_root), *names)
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 2, check=False)
    except subprocess.TimeoutExpired:
        return {}, "this machine is too busy"
    except OSError as error:
        return {}, str(error)
    try:
        told: dict[str, str] = json.loads(done.stdout)
    except ValueError:
        said = done.stderr.strip().splitlines() or [f"exit status {done.returncode}"]
        return {}, said[-1]
    late = ", ".join(name for name in names if name not in told)
    return told, f"no result in {seconds:.0f} s of {late}" if late else ""
