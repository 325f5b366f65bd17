"""A translation changes a project's long form into a stack's, and keeps notes of what it has changed."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from shoal.compose.compose_file import ComposeFiles
from shoal.compose.project.inputs.noted import Inputs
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
    safe: bool = False
    """The stack has the safe defaults."""
    inputs: Inputs = field(default_factory=Inputs)

    def __post_init__(self) -> None:
        self.config = self.files.config
        """It has all five parts, to which more may be added."""
        for part in PARTS:
            self.config.setdefault(part, {})
        self.services = self.config["services"]

    def at(self, service: str, *path: str) -> Node:
        """Return where a service's key is written."""
        return self.files.at("services", service, *path)

    def note(self, owner: str, node: Node | str, text: str) -> None:
        """Remember how something of a service or network was translated; a text in place of a node is a key
        of the service. The same text is told once. It may be of a kind in `shoal.compose.syntax.notes`."""
        place = self.at(owner, node) if isinstance(node, str) else node
        self._notes.setdefault(text, {}).setdefault(owner, place)

    def warn(self, node: Node, text: str) -> None:
        """Remember that a service gets other data, or more access, than the file seems to give it."""
        self.warnings.append(node.place + text)

    def refuse(self, node: Node, text: str) -> None:
        """Remember that something has no translation."""
        self.remarks.mistakes.append(ComposeError(node, text))

    def notes(self) -> Iterator[str]:
        """Yield the notes from the top of each file to its bottom, each with its first place."""
        first = {text: next(iter(owners.values())) for text, owners in self._notes.items()}
        for text in sorted(first, key=lambda each: (first[each].file, first[each].line)):
            yield shared_note(text, self._notes[text])


def shared_note(text: str, places: Mapping[str, Node]) -> str:
    """Return one note for several services, by name: it has the first one's place, and names the others."""
    first, *others = places
    more = f" and {len(others) - _NAMED} more" if len(others) > _NAMED else ""
    return places[first].note(text, f" (also {', '.join(others[:_NAMED])}{more})" if others else "")
