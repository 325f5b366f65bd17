"""A trace records what a request caused, step by step and node by node, as OpenTelemetry spans.

A context goes from process to process in W3C's form (https://www.w3.org/TR/trace-context/): in the header
`traceparent`, with a service that was written, and with the tasks that were made of it.
"""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import NamedTuple

from cluster.seams import Clock, Random

Attributes = Mapping[str, str | int]
_NONE: Attributes = MappingProxyType({})

TRACEPARENT = "traceparent"
_FORM = re.compile(r"(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(-.*)?")
_SAMPLED = 1


class Context(NamedTuple):
    """A trace context is the parent of new spans. Its ids are hexadecimal."""

    trace_id: str
    span_id: str
    """The span id is empty at the root of a trace."""
    sampled: bool = True
    """This is False if the trace's originator does not want it recorded."""

    def __str__(self) -> str:
        return f"00-{self.trace_id}-{self.span_id}-{int(self.sampled):02x}"


def parse(text: str) -> Context | None:
    """Return the context that a `traceparent` names, or None: what is malformed counts as missing."""
    match = _FORM.fullmatch(text)
    return Context(match[1], match[2], bool(int(match[3], 16) & _SAMPLED)) if match else None


def of_task(trace: str, task_id: str) -> Context | None:
    """Return the context of a task's start. Managers and agents derive the same one independently.

    Args:
        trace: the `traceparent` that the task was made with, or "".
    """
    if (parent := parse(trace)) is None:
        return None
    return parent._replace(span_id=hashlib.sha256(task_id.encode()).hexdigest()[:16])


class Kind(IntEnum):
    """A span kind has OTLP's number (trace.proto, SpanKind)."""

    INTERNAL = 1
    SERVER = 2


class Span(NamedTuple):
    """A span is one step of a trace. Times are in ns since the epoch. `attributes` hold names and ids, never
    what a user may keep secret: no environment, arguments or error messages."""

    name: str
    context: Context
    parent: str
    begun: int
    ended: int
    attributes: Attributes = _NONE
    kind: Kind = Kind.INTERNAL
    failed: bool = False


@dataclass
class Step:
    """A step is a span that has not ended. `context` is the parent of its child spans."""

    context: Context | None
    attributes: dict[str, str | int] = field(default_factory=dict)
    failed: bool = False


class Tracer:
    """A tracer creates spans and passes each to `take` when it ends; with None, tracing is off."""

    def __init__(self, clock: Clock, rng: Random, take: Callable[[Span], None] | None = None) -> None:
        self._clock = clock
        self._rng = rng
        self._take = take

    @property
    def on(self) -> bool:
        """Return whether tracing is on."""
        return self._take is not None

    def begin(self) -> Context:
        """Return the context of a new trace."""
        return Context(self._id(128), "")

    def tell(self, span: Span) -> None:
        """Record a finished span that already has its context, if it is sampled."""
        if self._take is not None and span.context.sampled:
            self._take(span)

    def past(
        self,
        name: str,
        parent: Context | None,
        begun: int,
        ended: int,
        attributes: Attributes = _NONE,
    ) -> None:
        """Record a finished child span of `parent`. Its duration is zero if it seems to end before it began,
        as between two machines' clocks."""
        if self._take is not None and parent is not None:
            context = parent._replace(span_id=self._id(64))
            self.tell(Span(name, context, parent.span_id, begun, max(begun, ended), attributes))

    @contextmanager
    def span(
        self,
        name: str,
        parent: Context | None,
        attributes: Attributes = _NONE,
        kind: Kind = Kind.INTERNAL,
    ) -> Iterator[Step]:
        """Record the block as a child span of `parent`, unless that is None. An exception marks it failed."""
        if self._take is None or parent is None or not parent.sampled:
            yield Step(parent)
            return
        context, begun = parent._replace(span_id=self._id(64)), self._clock.now()
        step = Step(context, dict(attributes))
        try:
            yield step
        except BaseException:
            step.failed = True
            raise
        finally:
            ended = max(begun, self._clock.now())
            self._take(Span(name, context, parent.span_id, begun, ended, step.attributes, kind, step.failed))

    def _id(self, bits: int) -> str:
        return f"{self._rng.getrandbits(bits) or 1:0{bits // 4}x}"
