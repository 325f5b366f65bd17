"""Makes a case smaller while it keeps a property."""

import re
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from tests.builds.generated.case import Case


def shrink(case: Case, holds: Callable[[Case], bool]) -> Case:
    """Return a case from which one pass has removed every part that the property does not need."""
    for candidates in (_without_instruction, _without_flag, _without_option, _without_files):
        tried = 0
        while tried < len(smaller := list(candidates(case))):
            if holds(smaller[tried]):
                case = smaller[tried]
            else:
                tried += 1
    return case


def _without_instruction(case: Case) -> Iterator[Case]:
    """A FROM stays while its name is used, or the engine would ask a registry for that name."""
    lines = case.instructions
    for at in reversed(range(len(lines))):
        rest = (*lines[:at], *lines[at + 1 :])
        if not (lines[at].upper().startswith("FROM") and _is_used(lines[at].split()[-1], rest)):
            yield replace(case, instructions=rest)


def _is_used(name: str, lines: tuple[str, ...]) -> bool:
    return any(name in line.lower() for line in lines)


def _without_flag(case: Case) -> Iterator[Case]:
    for flag in case.flags:
        if not (flag.startswith("--build-context=extra") and _is_used(flag.split("=")[1], case.instructions)):
            yield replace(case, flags=tuple(each for each in case.flags if each != flag))


def _without_option(case: Case) -> Iterator[Case]:
    lines = case.instructions
    for at, line in enumerate(lines):
        for option in re.finditer(r"--(chown|chmod|link|exclude|parents)\S* ", line):
            shorter = line[: option.start()] + line[option.end() :]
            yield replace(case, instructions=(*lines[:at], shorter, *lines[at + 1 :]))


def _without_files(case: Case) -> Iterator[Case]:
    """Whole folders come first."""
    for gone in sorted({*case.files, *(path.split("/")[0] for path in case.files)}):
        yield replace(
            case,
            files={
                path: entry for path, entry in case.files.items() if not f"{path}/".startswith(f"{gone}/")
            },
        )
