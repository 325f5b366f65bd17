"""Distinguishes a store that forbids deletions from a store that has an outage.

Every provider words its refusal differently, and restic retries both cases for minutes. A removal therefore
counts as refused if it keeps failing while the store answers other requests.
"""

import asyncio
import re
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple

FAILURES = 3
"""A file's removal counts as refused after this many failures, if the store answered reads between them."""
OVERLOAD_SECONDS = 30.0
"""Failures that look temporary, such as timeouts, count as a refusal only after lasting this long.

An overloaded store may fail deletions while it still answers reads.
"""
DENIED = re.compile(
    r"access ?denied|permission denied|forbidden|unauthorized|not (?:authorized|entitled|permitted)",
    re.IGNORECASE,
)
"""Matches an answer of the store that is clearly a refusal, so that no retry needs to be awaited."""
_FAILURE = re.compile(r"Remove\(<(?P<file>[^>]+)>\) (?:returned error[^:]*|(?P<last>failed)): (?P<answer>.*)")
_GIVEN_UP = re.compile(r"unable to remove|error while unlocking")
_HARMLESS = re.compile(r"does not exist|no such file|not found|context canceled", re.IGNORECASE)
_TEMPORARY = re.compile(
    r"connection (?:refused|reset|lost)|time(?:d )?out|deadline|\bEOF\b|no such host|unreachable|broken pipe|"
    r"\b(?:429|50[0234])\b|slow ?down|request rate|too many requests|try again|unavailable|internal",
    re.IGNORECASE,
)


class Failure(NamedTuple):
    """A failed attempt to delete a repository `file`, such as `lock/35c9c9bd64`.

    `answer` is the store's error text.
    """

    file: str
    answer: str


class Removals:
    """Tracks the failed file deletions of one restic process, and decides whether the store forbids them."""

    def __init__(self, store_answers: Callable[[], Awaitable[bool]]) -> None:
        """`store_answers` tries a read from the store, and returns whether it succeeded without a retry."""
        self._store_answers = store_answers
        self._recent: dict[str, Failure] = {}
        self._heard = asyncio.Event()
        self._since: dict[str, float] = {}
        self._last: Failure | None = None
        self.given_up: Failure | None = None
        """The last deletion that restic has stopped retrying, or None. restic may still exit with 0."""

    def hear(self, line: str) -> None:
        """Parse a line of restic's standard error, and record any failed deletion that it reports."""
        if (match := _FAILURE.search(line)) is None:
            if self._last and (_GIVEN_UP.search(line) or self._last.answer in line):
                self.given_up = self._last
        elif not _HARMLESS.search(match["answer"]):
            self._last = failure = Failure(match["file"], match["answer"].strip())
            self._recent[failure.file] = failure
            self._since.setdefault(failure.file, asyncio.get_running_loop().time())
            self._heard.set()
            if match["last"] or DENIED.search(failure.answer):
                self.given_up = failure

    async def refusals(self) -> AsyncIterator[Failure]:
        """Yield each failed deletion as soon as it counts as forbidden, even while restic still retries it.

        A deletion counts as forbidden in either case:

        - The store's error text is a clear refusal (`DENIED`).
        - The deletion has failed `FAILURES` times while the store kept answering reads. An error that looks
          temporary, such as a timeout, must also have lasted `OVERLOAD_SECONDS`.
        """
        counts: Counter[str] = Counter()
        while await self._heard.wait():
            self._heard.clear()
            recent, self._recent = self._recent, {}
            counts.update(recent.keys())
            refused = [
                each
                for each in recent.values()
                if DENIED.search(each.answer) or (counts[each.file] >= FAILURES and self._has_lasted(each))
            ]
            for each in refused:
                yield each
            if refused:
                continue
            if not await self._store_answers():
                counts.clear()
                self._since.clear()
            # A failure during the read says nothing about the time after the read.
            self._recent = {file: each for file, each in self._recent.items() if DENIED.search(each.answer)}
            if not self._recent:
                self._heard.clear()

    async def was_refused(self, failure: Failure) -> bool:
        """Return True if the store forbids a failed deletion, or False if the cause seems to be an outage.

        This is for a deletion that restic has stopped retrying.
        """
        if DENIED.search(failure.answer):
            return True
        return not _TEMPORARY.search(failure.answer) and await self._store_answers()

    def _has_lasted(self, failure: Failure) -> bool:
        now = asyncio.get_running_loop().time()
        return not _TEMPORARY.search(failure.answer) or (
            now - self._since.get(failure.file, now) >= OVERLOAD_SECONDS
        )
