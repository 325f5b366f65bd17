"""Expands a Dockerfile's quotes, escapes and variables (reference, "Environment replacement").

    $NAME  ${NAME}
    ${NAME:-word}  ${NAME:+word}  ${NAME:?word}  word if it is unset or empty, if it is neither, an error
    ${NAME-word}  ${NAME+word}  ${NAME?word}     the same, but empty is set
    ${NAME#pattern}  ${NAME%pattern}             without the shortest beginning or end; ## and %%: the longest
    ${NAME/pattern/word}  ${NAME//pattern/word}  the first match replaced; each

Single quotes and the escape character keep a dollar as it is; only EXPOSE splits what a variable holds.
"""

import re
from collections.abc import Iterator, Mapping

from cluster.errors import InvalidArgument

BACKSLASH = "\\"

_MAX_DEPTH = 20
_NAME = re.compile(r"[^\W\d]\w*|\d+|[@*#?$!-]")


def split_words(text: str, variables: Mapping[str, str], escape: str = BACKSLASH) -> list[str]:
    """Split an instruction into words, with variables expanded. Raises InvalidArgument."""
    return list(_Words(text, variables, escape).words())


def split_pairs(
    text: str, variables: Mapping[str, str], escape: str = BACKSLASH
) -> list[tuple[str, str | None]]:
    """Split an instruction into words, and each at its first plain `=`. Raises InvalidArgument."""
    return list(_Words(text, variables, escape).pairs())


def expanded(text: str, variables: Mapping[str, str], escape: str = BACKSLASH, *, quotes: bool = True) -> str:
    """Expand the variables in one argument, which may hold spaces. Without `quotes`, quotes are ordinary
    characters. Raises InvalidArgument."""
    return _Words(text, variables, escape, quotes).one()


class _Words:
    """Takes a text's characters one after the other."""

    def __init__(self, text: str, variables: Mapping[str, str], escape: str, quotes: bool = True) -> None:
        self._text, self._variables, self._escape, self._quotes = text, variables, escape, quotes
        self._at = self._depth = 0

    def words(self) -> Iterator[str]:
        """Each word."""
        for name, value in self.pairs():
            yield name if value is None else f"{name}={value}"

    def pairs(self) -> Iterator[tuple[str, str | None]]:
        """Yield what stands before and behind each word's first `=` outside of quotes and variables."""
        while character := self._next():
            if character.isspace():
                continue
            parts = [""]
            while character and not character.isspace():
                if character == "=" and len(parts) == 1:
                    parts.append("")
                else:
                    parts[-1] += self._piece(character)
                character = self._next()
            yield parts[0], parts[1] if len(parts) > 1 else None

    def one(self, *, until: str = "", pattern: bool = False) -> str:
        """All up to a character, or to the end, as one word. A `pattern` keeps its escapes."""
        word = ""
        while (character := self._next()) and character != until:
            if pattern and character == BACKSLASH:
                word += character + self._next()
            else:
                word += self._piece(character)
        if until and not character:
            raise self._error(f"{until} is missing")
        return word

    def _next(self) -> str:
        """The next character; empty at the end."""
        character = self._text[self._at : self._at + 1]
        self._at += 1
        return character

    def _error(self, what: str) -> InvalidArgument:
        return InvalidArgument(f"can't read {self._text!r}: {what}")

    def _piece(self, character: str) -> str:
        """What a character outside of quotes stands for."""
        if character == self._escape:
            return self._next()
        match character:
            case "'" if self._quotes:
                return self._single_quoted()
            case '"' if self._quotes:
                return self._double_quoted()
            case "$":
                return self._variable()
        return character

    def _single_quoted(self) -> str:
        end = self._text.find("'", self._at)
        if end < 0:
            raise self._error("a single quote is not closed")
        quoted = self._text[self._at : end]
        self._at = end + 1
        return quoted

    def _double_quoted(self) -> str:
        quoted = ""
        while character := self._next():
            if character == '"':
                return quoted
            if character == "$":
                quoted += self._variable()
            elif character == self._escape:
                escaped = self._next()
                quoted += escaped if escaped in ('"', "$", self._escape) else self._escape + escaped
            else:
                quoted += character
        raise self._error("a double quote is not closed")

    def _variable(self) -> str:
        braces = self._text[self._at : self._at + 1] == "{"
        match = _NAME.match(self._text, self._at + braces)
        if match is None:
            if braces:
                raise self._error("there is no name between the braces")
            return "$"
        self._at = match.end()
        value = self._variables.get(match[0])
        if not braces:
            return value or ""
        self._depth += 1
        if self._depth > _MAX_DEPTH:
            raise self._error(f"more than {_MAX_DEPTH} variables are nested")
        modified = self._modified(match[0], value)
        self._depth -= 1
        return modified

    def _modified(self, name: str, value: str | None) -> str:
        """What `${NAME…}` stands for, from behind the name on."""
        operator = self._next()
        if operator == "}":
            return value or ""
        if operator == ":":
            operator, value = f":{self._next()}", value or None  # empty is unset
        match operator:
            case "-" | ":-":
                word = self.one(until="}")
                return word if value is None else value
            case "+" | ":+":
                word = self.one(until="}")
                return "" if value is None else word
            case "?" | ":?":
                word = self.one(until="}")
                if value is None:
                    raise InvalidArgument(f"{name}: {word or 'is not allowed to be unset or empty'}")
                return value
            case "#" | "%":
                pattern = self.one(until="}", pattern=True)
                return _without(value or "", pattern, at_end=operator == "%")
            case "/":
                every = self._text[self._at : self._at + 1] == "/"
                self._at += every
                pattern, word = self.one(until="/", pattern=True), self.one(until="}")
                once = not every or set(pattern) == {"*"}  # or the empty rest would match, too
                return re.sub(_regex(pattern), lambda _: word, value or "", count=int(once))
        raise self._error(f"behind ${{{name} one of }} - + ? :- :+ :? # % / may stand")


def _without(value: str, pattern: str, *, at_end: bool) -> str:
    """The value without what the pattern matches at its beginning or end."""
    mark = "%" if at_end else "#"
    longest = pattern.startswith(mark)
    matching = re.compile(_regex(pattern.removeprefix(mark)))
    lengths = range(len(value) + 1)
    for length in reversed(lengths) if longest else lengths:
        cut = len(value) - length if at_end else length
        if matching.fullmatch(value[cut:] if at_end else value[:cut]):
            return value[:cut] if at_end else value[cut:]
    return value


def _regex(pattern: str) -> str:
    """A shell pattern of `*`, `?` and escaped characters as a regular expression."""
    regex, characters = "(?s)", iter(pattern)
    for character in characters:
        match character:
            case "*":
                regex += ".*"
            case "?":
                regex += "."
            case "\\":
                regex += re.escape(next(characters, "\\"))
            case _:
                regex += re.escape(character)
    return regex
