"""The sections of docs/how-to/disasters.md, and the commands in their blocks and sentences."""

import re
from textwrap import dedent

from tests.manual.blocks import DISASTERS, ROOT

_COMMAND = re.compile(r"```\w+\n(.*?) *```|`((?:sudo|shoal|docker) [^`]+)`", re.DOTALL)


def sections() -> dict[str, list[str]]:
    """Return the commands under each heading. A fenced block counts as one command."""
    parts = re.split(r"^#+ (.+)\n", (ROOT / DISASTERS).read_text(), flags=re.MULTILINE)
    return {
        heading: [dedent(fenced or inline).strip() for fenced, inline in _COMMAND.findall(text)]
        for heading, text in zip(parts[1::2], parts[2::2], strict=True)
        if heading != "Next"
    }


def command(heading: str, beginning: str) -> str:
    """Return the section's only command that begins so."""
    found = [each for each in sections()[heading] if each.startswith(beginning)]
    assert len(found) == 1, f"{DISASTERS}, {heading}: {len(found)} commands begin with {beginning!r}"
    return found[0]
