"""The list of failures at the end of a run, each as the command that repeats it."""

from collections.abc import Sequence
from pathlib import Path

VARIABLE = "SHOAL_FAILURES"
"""Names a file in which a caller, such as .ci/run or the sweep, collects the failures of several runs."""


def report(failures: Sequence[str], collected_in: str | None = None) -> None:
    """Print the list, and append it to the caller's file."""
    print(f"== failures: {len(failures)}", *failures, sep="\n", flush=True)
    if collected_in:
        with Path(collected_in).open("a") as file:
            file.writelines(f"{failure}\n" for failure in failures)
