"""The manual as tests read it: the pages for users, and their fenced blocks."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
TUTORIAL = "docs/tutorial.md"
"""tests/playground/test_tutorial.py types all of it."""
DISASTERS = "docs/how-to/disasters.md"
"""tests/apps/real/disasters types all of it."""
_FENCE = re.compile(r"^( *)(`{3,})(\S*) ?(.*)$")


class Block(NamedTuple):
    """A fenced block. After its language may stand the file that it is, as in ```yaml compose.yml."""

    page: str
    line: int
    """The line of its first word, counted from 1."""
    language: str
    file: str
    text: str

    @property
    def place(self) -> str:
        """`PAGE:LINE`, for messages."""
        return f"{self.page}:{self.line}"


def pages() -> list[str]:
    """Every page, as a path from the repository's root."""
    docs = (str(path.relative_to(ROOT)) for path in sorted((ROOT / "docs").rglob("*.md")))
    return ["README.md", "ansible/README.md", *docs]


def blocks(page: str) -> list[Block]:
    """The page's fenced blocks, in order."""
    found: list[Block] = []
    begin: re.Match[str] | None = None
    lines: list[str] = []
    for number, line in enumerate((ROOT / page).read_text().splitlines(), 1):
        fence = _FENCE.match(line)
        if begin is None:
            begin, lines = fence, []
        elif fence and fence[2] == begin[2] and not fence[3]:
            text = "".join(f"{each.removeprefix(begin[1])}\n" for each in lines)
            found.append(Block(page, number - len(lines), begin[3], begin[4], text))
            begin = None
        else:
            lines.append(line)
    assert begin is None, f"{page}: a fenced block does not end"
    return found


def block(page: str, words: str) -> Block:
    """The page's only block that begins so. A test that calls this types the block (places.py)."""
    found = [each for each in blocks(page) if each.text.startswith(words)]
    assert len(found) == 1, f"{page}: {len(found)} blocks begin with {words!r}"
    return found[0]


def prose(page: str) -> Iterator[tuple[int, str]]:
    """The page's lines outside of fenced blocks, with their numbers."""
    inside = False
    for number, line in enumerate((ROOT / page).read_text().splitlines(), 1):
        if _FENCE.match(line):
            inside = not inside
        elif not inside:
            yield number, line
