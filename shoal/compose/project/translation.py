"""A translation changes a project's long form into a stack's, and keeps notes of what it has changed."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from shoal.compose.compose_file import ComposeFiles
from shoal.compose.syntax.long_form import LongService
from shoal.compose.syntax.merging import PARTS
from shoal.compose.syntax.node import ComposeError, Node, Remarks

_NAMED = 4
"""A note names so many of the other services that it holds for."""


@dataclass
class Translation:
    """The parts of a translation change `files.config` in place."""

    name: str
    folder: Path
    files: ComposeFiles
    remarks: Remarks
    confidential: Collection[Path]
    """These are the project's env files, and the sources of its secrets."""
    inactive: Mapping[str, LongService] = field(default_factory=dict)
    """This is what the services of inactive profiles say about storage."""
    warnings: list[str] = field(default_factory=list)
    _notes: dict[str, dict[str, Node]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.config = self.files.config
        """It has all five parts, to which more may be added."""
        for part in PARTS:
            self.config.setdefault(part, {})
        self.services = self.config["services"]

    def at(self, service: str, *path: str) -> Node:
        """Return where a service's key is written."""
        return self.files.at("services", service, *path)

    def note(self, owner: str, node: Node, words: str) -> None:
        """Remember how something of a service or network was translated. The same words are told once."""
        self._notes.setdefault(words, {}).setdefault(owner, node)

    def warn(self, node: Node, words: str) -> None:
        """Remember that a service gets other data, or more access, than the file seems to give it."""
        self.warnings.append(node.place + words)

    def refuse(self, node: Node, words: str) -> None:
        """Remember that something has no translation."""
        self.remarks.mistakes.append(ComposeError(node, words))

    def notes(self) -> Iterator[str]:
        """Yield the notes from the top of each file to its bottom, each with its first place."""
        first = {words: next(iter(owners.values())) for words, owners in self._notes.items()}
        for words, node in sorted(first.items(), key=lambda each: (each[1].file, each[1].line)):
            others = list(self._notes[words])[1:]
            more = f" and {len(others) - _NAMED} more" if len(others) > _NAMED else ""
            yield node.place + words + (f" (also {', '.join(others[:_NAMED])}{more})" if others else "")
