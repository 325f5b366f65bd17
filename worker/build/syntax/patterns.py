"""Matches paths against `.dockerignore`, `--exclude`, and the wildcards of COPY and ADD.

Format: the Dockerfile reference, ".dockerignore file", and Go's filepath.Match. Paths are relative, without a
slash at either end.
"""

import posixpath
import re
from collections.abc import Iterable, Sequence

from cluster.errors import InvalidArgument


class Ignored:
    """This set contains the excluded paths; the last pattern that matches a path or a parent decides."""

    def __init__(self, lines: Iterable[str]) -> None:
        """Compile the patterns. Raises InvalidArgument for an invalid one."""
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        self.patterns: list[str] = []
        """BuildKit's clients take the patterns so: clean relative paths, with `!` before exceptions."""
        for line in lines:
            text = line.strip()
            if not text or line.startswith("#"):
                continue
            back = text.startswith("!")
            clean = posixpath.normpath(text.removeprefix("!").strip()).lstrip("/")
            if clean not in ("", "."):
                self._rules.append((_compiled(clean, deep=True), not back))
                self.patterns.append(f"!{clean}" if back else clean)
        self.exceptions = any(not out for _, out in self._rules)
        """This is true if an exception may include something below an excluded directory."""
        excluding = "|".join(rule.pattern for rule, out in self._rules if out)
        self._any = re.compile(f"(?:{excluding})(?:/.*)?", re.DOTALL)

    def __bool__(self) -> bool:
        return bool(self._rules)

    def __contains__(self, path: str) -> bool:
        if not self._rules or not self._any.fullmatch(path):
            return False
        # As in Docker's clients, a rule covers a directory's content only if it changed the verdict there.
        parts, matched = path.split("/"), False
        covering: set[int] = set()
        for depth in range(len(parts)):
            above, matched = "/".join(parts[: depth + 1]), False
            for number, (rule, out) in enumerate(self._rules):
                if number in covering or (matched is not out and rule.fullmatch(above)):
                    covering.add(number)
                    matched = out
        return matched


NOTHING = Ignored(())


def has_wildcards(path: str) -> bool:
    """Return whether a path contains wildcards."""
    return re.search(r"(?<!\\)[*?\[]", path) is not None


def components(pattern: str) -> Sequence[re.Pattern[str]]:
    """Return a matcher for each component of a pattern. Raises InvalidArgument."""
    return [_compiled(part, deep=False) for part in pattern.split("/") if part]


def _compiled(pattern: str, *, deep: bool) -> re.Pattern[str]:
    try:
        return re.compile(_regex(pattern, deep=deep), re.DOTALL)
    except re.error as error:
        raise InvalidArgument(f"syntax error in pattern {pattern!r}: {error.msg}") from error


def _regex(pattern: str, *, deep: bool) -> str:
    """The pattern as a regular expression; with `deep`, `**` stands for any number of folders."""
    regex, at = "", 0
    while at < len(pattern):
        character = pattern[at]
        at += 1
        if character == "*" and deep and pattern[at : at + 1] == "*":
            at += 1
            slash = pattern[at : at + 1] == "/"
            suffix = at == 2 and not slash and not re.search(r"[*?\[\]\\]", pattern[at:])  # `**.log`
            at += slash
            regex += ".*" if suffix or at == len(pattern) else "(?:.*/)?"
        elif character == "*":
            regex += "[^/]*"
        elif character == "?":
            regex += "[^/]"
        elif character == "[":
            text, at = _class(pattern, at)
            regex += text
        elif character == "\\" and at < len(pattern):
            regex += re.escape(pattern[at])
            at += 1
        else:
            regex += re.escape(character)
    return regex


def _class(pattern: str, at: int) -> tuple[str, int]:
    """`[a-z]` or `[^a-z]`, from behind the bracket on; and where it ends."""
    negated = pattern[at : at + 1] == "^"
    at += negated
    inner = ""
    while at < len(pattern) and (pattern[at] != "]" or not inner):
        if pattern[at] == "\\":
            at += 1
        inner += "-" if pattern[at : at + 1] == "-" and inner else re.escape(pattern[at : at + 1])
        at += 1
    if at >= len(pattern):
        raise InvalidArgument(f"syntax error in pattern {pattern!r}: ] is missing")
    return f"[{'^/' if negated else ''}{inner}]", at + 1
