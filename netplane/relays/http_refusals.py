"""Finds, in HAProxy's statistics, the routes whose tasks take no connection. It does no I/O."""

from collections import Counter

from netplane.relays.http_backends import ONCE, server_address
from netplane.relays.http_counts import rows
from netplane.relays.http_layout import Layout

_ANSWERED = ("hrsp_1xx", "hrsp_2xx", "hrsp_4xx")  # the proxy's own redirects and 503 count as 3xx and 5xx
_MAX_REPORTED = 100


class Refusals:
    """This class watches one process. A route is suspect from a request that no task took, until one is
    answered or the route has other tasks."""

    def __init__(self) -> None:
        self._failed: Counter[str] = Counter()
        self._answered: Counter[str] = Counter()
        self._suspect: dict[str, frozenset[str]] = {}

    def take(self, text: str, layout: Layout) -> None:
        """Compare HAProxy's answer to `http_counts.COMMAND` with the last one."""
        failed: Counter[str] = Counter()
        answered: Counter[str] = Counter()
        for row in rows(text):
            if layout.owners.get(name := row["pxname"].removesuffix(ONCE)):
                failed[name] += int(row["econ"] or 0)
                answered[name] += sum(int(row[column] or 0) for column in _ANSWERED)
        self._suspect |= {name: _tasks(layout, name) for name in failed - self._failed}
        for name in answered - self._answered:
            self._suspect.pop(name, None)
        self._failed, self._answered = failed, answered

    def ports(self, layout: Layout) -> tuple[tuple[str, int], ...]:
        """Return the service's id and the tasks' port of each suspect route."""
        refused = {
            (layout.owners[name], server_address(server)[1])
            for name, servers in self._suspect.items()
            if servers == _tasks(layout, name)
            for server in servers
        }
        return tuple(sorted(refused)[:_MAX_REPORTED])


def _tasks(layout: Layout, name: str) -> frozenset[str]:
    return frozenset(each for each, on in layout.servers.get(name, {}).items() if on and "wake" not in each)
