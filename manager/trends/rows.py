"""These structs are the response of GET /shoal/trends."""

import msgspec


class Mark(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A mark is a change of a service. `time`: Unix time in seconds. `action`: `create` or `update`."""

    time: int
    service: str
    user: str
    action: str
    differences: tuple[str, ...]


class Trends(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Trends have a point for each `step` seconds from `start` (Unix time), null where nothing was measured.

    `cpu`: busy CPUs. `memory`: bytes. `requests`, `errors` (5xx): HTTP requests a second. These are averages,
    and `restarts` is a count. A series that the caller may not see is empty.
    """

    start: int
    step: int
    cpu: list[float | None] = msgspec.field(name="CPU")
    memory: list[float | None]
    requests: list[float | None]
    errors: list[float | None]
    restarts: list[float | None]
    marks: tuple[Mark, ...] = ()
