"""Writes of services that need not wait for each other go to the managers in one request."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, TypedDict

from shoal.client.engine.requests import Engine, EngineError

AT_ONCE = 500
"""One request has at most this many writes."""
_ONE_BY_ONE = (404, 413)
"""Answers of an older manager or dockerd, and to more than one request holds."""


class Outcome(TypedDict, total=False):
    """The managers' answer to one write of a batch."""

    ID: str
    Result: str
    Status: int
    Message: str


class Write(NamedTuple):
    """A write is `body` in a batch, whose outcome `done` takes; `alone` makes it by a request of its own."""

    body: Mapping[str, object]
    done: Callable[[Outcome], None]
    alone: Callable[[], None]


def send(
    engine: Engine,
    writes: Sequence[Write],
    headers: Mapping[str, str] | None = None,
    answered: Callable[[list[Outcome]], None] = lambda outcomes: None,
) -> None:
    """Make the writes in their order. Raises EngineError for the first that can't be made.

    What a batch leaves undone goes alone, so a refusal is retried or told just as without batches.
    `answered` gets the outcomes of each batch first.
    """
    for first in range(0, len(writes), AT_ONCE):
        part = writes[first : first + AT_ONCE]
        outcomes = _outcomes(engine, part, headers)
        answered(outcomes)
        for write, outcome in zip(part, outcomes, strict=True):
            if outcome["Result"] == "failed":  # it may have been made, so it is not sent again
                raise EngineError(outcome["Status"], outcome["Message"])
            if outcome["Result"] in ("refused", "skipped"):
                write.alone()
            else:
                write.done(outcome)


def _outcomes(engine: Engine, writes: Sequence[Write], headers: Mapping[str, str] | None) -> list[Outcome]:
    if len(writes) > 1:
        body = {"Writes": [write.body for write in writes]}
        try:
            outcomes: list[Outcome] = engine.request(
                "POST", "/shoal/services/batch", body=body, headers=headers
            )
            return outcomes
        except EngineError as error:
            if error.status not in _ONE_BY_ONE:
                raise
    return [{"Result": "skipped"}] * len(writes)
