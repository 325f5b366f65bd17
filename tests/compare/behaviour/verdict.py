"""Holds what Shoal showed against Docker's records, and the differences against the manual's table."""

import json
import re
from pathlib import Path
from typing import NamedTuple

from tests.compare.behaviour.playing import Seen
from tests.compare.behaviour.scenes import HERE

MANUAL = HERE.parents[2] / "docs/reference/compatibility.md"
NOT_RECORDED = "not recorded"
_ROW = re.compile(r"^\| `([\w-]+)`: ([^|]+) \| `([^|]+)` \| `([^|]+)` \| [^|]*\w[^|]* \|$", re.MULTILINE)


class Record(NamedTuple):
    """What a user saw on Swarm, or on Compose."""

    engine: str
    stories: dict[str, dict[str, str]]

    @classmethod
    def read(cls, beside: str, folder: Path = HERE) -> "Record":
        """Read the record of "swarm" or "compose". A record that was never written is empty."""
        path = folder / f"{beside}.json"
        return cls(**json.loads(path.read_text())) if path.exists() else cls("", {})

    def write(self, beside: str, folder: Path) -> None:
        """Write one observation to a line."""
        stories = dict(sorted(self.stories.items()))
        text = json.dumps({"engine": self.engine, "stories": stories}, indent=1)
        (folder / f"{beside}.json").write_text(text + "\n")


class Difference(NamedTuple):
    """An observation in which Shoal shows neither what the story wants nor what Docker showed."""

    story: str
    what: str
    docker: str
    shoal: str


def differences(seen: dict[str, dict[str, Seen]], record: Record) -> set[Difference]:
    """Return the differences of these stories. An observation that only the record has is one, too."""
    found = set()
    for story, ours in seen.items():
        theirs = record.stories.get(story, {})
        found |= {Difference(story, what, theirs[what], "not seen") for what in theirs.keys() - ours.keys()}
        for what, (wanted, got) in ours.items():
            if got not in (wanted, docker := theirs.get(what, NOT_RECORDED)):
                found.add(Difference(story, what, docker, got))
    return found


def opened(seen: dict[str, dict[str, Seen]], record: Record) -> set[Difference]:
    """Return the cells of reach.sh's table in which Shoal has a way that Docker or the story lacks.

    No row of the manual excuses those.
    """
    return {
        Difference(story, cell, theirs, got)
        for story in seen.keys() & {"swarm-reach", "compose-reach"}
        for cell, (wanted, got) in seen[story].items()
        for theirs in [record.stories[story][cell]]
        if set(got.split("+")) - {"closed"} - (set(theirs.split("+")) & set(wanted.split("+")))
    }


def explained(page: str) -> set[Difference]:
    """Return the rows of the manual's table that have a reason."""
    section = page.partition("\n## Behaviour beside Swarm and Compose\n")[2].partition("\n## ")[0]
    return {Difference(*row) for row in _ROW.findall(section)}
