"""Parses HAProxy's statistics into request counts by service, and refused routes. It does no I/O."""

import csv
import re
from collections import Counter
from collections.abc import Iterator, Mapping

from netplane.model import ABANDONED, BEGUN
from netplane.relays.http_backends import ONCE, server_address
from netplane.relays.http_layout import Layout
from netplane.relays.http_unanswered import COUNT_COMMAND, TRIAL_SERVER

COMMAND = "show stat -1 2 -1"
"""This command requests the statistics of all backends (management guide, 9.3)."""
CODES = {f"hrsp_{number}xx": f"{number}xx" for number in range(1, 6)}
_COUNTED = CODES | {"stot": BEGUN, "cli_abrt": ABANDONED}
_OUTCOMES = ("eresp", "econ", "wredis", "srv_abrt")
_UNANSWERED = re.compile(r"^unanswered: ([0-9]+)$", re.MULTILINE)

Counts = Counter[tuple[str, str]]
"""Requests are counted by the service's id and the status class: 2xx, 5xx and so on, BEGUN or ABANDONED."""
_ANSWERED = ("hrsp_1xx", "hrsp_2xx", "hrsp_4xx")  # the proxy's own redirects and 503 count as 3xx and 5xx
_MAX_REPORTED = 100


def rows(text: str) -> Iterator[dict[str, str]]:
    """Parse HAProxy's answers to `show stat` into rows by column."""
    return csv.DictReader(text.lstrip().removeprefix("# ").splitlines())


def counts(text: str, owners: Mapping[str, str]) -> Counts:
    """Parse HAProxy's answer to COMMAND into request counts.

    Args: owners: the service's id of each backend.
    """
    totals: Counts = Counter()
    for row in rows(text):
        service_id = owners.get(row["pxname"].partition(".")[0])
        for column, code in _COUNTED.items():
            if service_id and (number := (row.get(column) or "").strip()):
                totals[service_id, code] += int(number)
    return totals


def servers_commands(backend: str) -> list[str]:
    """Return the commands that request the statistics of a backend's servers."""
    return [f"show stat {section} 4 -1" for section in (backend, backend + ONCE)]


def trial_commands(backend: str) -> list[str]:
    """Return the commands that request what `trial_counts` needs of a backend."""
    return [*servers_commands(backend), f"{COUNT_COMMAND} {backend}"]


def trial_counts(text: str) -> Counter[str]:
    """Parse HAProxy's answers to `trial_commands` into counts by the names of TrialUsage's fields."""
    servers: Counter[str] = Counter()
    for row in rows(text):
        if (row.get("svname") or "").startswith(TRIAL_SERVER):
            servers.update({column: int(row.get(column) or 0) for column in (*CODES, *_OUTCOMES)})
    counted = _UNANSWERED.findall(text)
    unanswered = sum(map(int, counted)) if counted else servers["eresp"]  # an estimate without Lua
    # An answer that is cut short raises both `eresp` and `srv_abrt`. So do some unanswered requests, and a
    # sum would count those twice.
    broken = max(unanswered, min(servers["eresp"], servers["srv_abrt"]))
    return Counter(
        requests=sum(servers[column] for column in CODES) + broken,
        failed=servers["hrsp_5xx"] + broken,
        refused=servers["econ"] + servers["wredis"],  # the latter went on to another server
        redirected=servers["hrsp_3xx"],
    )


class Refusals:
    """Finds the routes of one process whose tasks take no connection. A route is suspect from a request
    that no task took, until one is answered or the route has other tasks."""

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
