"""Reduces free text, such as an error, to the phrases that Shoal's own code contains.

An error can quote a command, a URL or a server's answer, and a log has lines of earlier releases. No pattern
finds every secret in those. So a text keeps only whole string constants of Shoal's, the system's error
messages, and the names and short numbers next to them.
"""

import builtins
import errno
import os
import re
import signal
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from http import HTTPStatus
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

OMITTED = "[…]"
ROOT = Path(__file__).parents[3]
_PACKAGES = ("cluster", "manager", "netplane", "shoal", "worker")
_MAX_WORDS = 400
_PUNCTUATION = ".,:;()[]`'\"!?"
_PLACEHOLDER = re.compile(r"%[-.\d]*[sdrf]|\{\w*\}")
_QUOTE = re.compile(r'"(?:.*"|.*)', re.DOTALL)
_COMMAND = re.compile(r"`(shoald? |docker |sudo |systemctl |journalctl )?[^`]*`?")
_FIGURE = re.compile(
    r"-?\d{1,3}(\.\d{1,3}){0,3}(%|ms|[smhd]|[kKMGT]i?B)?|\d{1,5}/(tcp|udp)|(\d{1,3}\.){3}\d{1,3}[:/]\d{1,5}"
    r"|\d\d:\d\d(:\d\d)?|\d{4}-\d\d-\d\d|[kKMGT]i?B|(/etc/shoal|/var/lib/shoal/swarm|/proc/sys)/[\w./-]+"
)
_TERMS = ("shoald", "HAProxy", "volumes")
"""Shoal puts these single words into its messages as values."""
_OF_LIBRARIES = (
    *("Cannot connect to host", "Connect call failed", "Server disconnected", "certificate verify failed"),
    *("certificate has expired", "certificate is not yet valid", "Name or service not known", " Errno "),
    *("Temporary failure in name resolution", "object has no attribute", "index out of range", " NoneType "),
    *("Task exception was never retrieved", "Error handling request", "Traceback (most recent call last)"),
    *("During handling of the above exception, another exception occurred", "executable file not found"),
    *("The above exception was the direct cause of the following exception", "Fatal Python error"),
)


def _bare(word: str) -> str:
    return word.strip(_PUNCTUATION).lower()


def _strings(constant: object) -> Iterator[str]:
    if isinstance(constant, str):
        yield constant
    elif isinstance(constant, CodeType):
        yield from _strings(constant.co_consts)
    elif isinstance(constant, tuple | frozenset):
        for each in constant:
            yield from _strings(each)


def _known_texts() -> Iterator[str]:
    yield from _OF_LIBRARIES
    yield from (f" {term} " for term in _TERMS)
    yield from (f" {signal.strsignal(each)} " for each in signal.Signals)
    yield from map(os.strerror, errno.errorcode)
    yield from (f" {status.phrase} " for status in HTTPStatus)
    yield from (f" {each.name} " for each in signal.Signals)
    yield from (f" {name} " for name in vars(builtins) if name.endswith("Error"))
    for package in _PACKAGES:
        for path in (ROOT / package).rglob("*.py"):
            with suppress(OSError, SyntaxError, ValueError, EOFError):  # a damaged module allows nothing
                yield from _strings(SourceFileLoader(package, str(path)).get_code(package))


@cache
def _vocabulary() -> tuple[dict[tuple[str, ...], set[tuple[str, ...]]], set[str]]:
    """Return the phrases by their first two words, and the single words that join a message's values."""
    phrases: dict[tuple[str, ...], set[tuple[str, ...]]] = {}
    joining = set()
    for text in set(_known_texts()):
        for part in _PLACEHOLDER.split(text):
            words = tuple(filter(None, map(_bare, part.removeprefix("'s").split())))
            if len(words) > 1:
                phrases.setdefault(words[:2], set()).add(words)
            elif words and " " in part:
                joining.add(words[0])
    return phrases, joining


def own_words(text: str, names: Collection[str] = ()) -> str:
    """Return a text with `OMITTED` for all that is neither Shoal's wording nor one of the objects' `names`.

    All between the first and the last double quote is left out, whatever it says, and so is a command in
    backticks, unless it is of a program that Shoal's advice names.
    """
    phrases, joining = _vocabulary()
    text = _QUOTE.sub(f" {OMITTED} ", text)
    text = _COMMAND.sub(lambda found: found[0] if found[1] else f" {OMITTED} ", text)
    words = [word for word in text.split() if _bare(word)]
    if len(words) > _MAX_WORDS:
        words[_MAX_WORDS:] = [OMITTED]
    bare = tuple(map(_bare, words))
    kept = [re.sub(r"('s|\.\d{1,3})$", "", word.strip(_PUNCTUATION)) in names for word in words]
    for at in range(len(words)):
        for phrase in phrases.get(bare[at : at + 2], ()):
            if bare[at : at + len(phrase)] == phrase:
                kept[at : at + len(phrase)] = [True] * len(phrase)
    for at in (*range(len(words)), *reversed(range(len(words)))):
        if not kept[at] and any(kept[max(at - 1, 0) : at + 2]):
            kept[at] = bare[at] in joining or bool(_FIGURE.fullmatch(words[at].strip(_PUNCTUATION)))
    shown = [word if keep else OMITTED for word, keep in zip(words, kept, strict=True)]
    return " ".join(word for at, word in enumerate(shown) if word != OMITTED or shown[at - 1 : at] != [word])
