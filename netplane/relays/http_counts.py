"""Parses HAProxy's statistics into request counts by service, and refused routes. It does no I/O."""

import csv
import re
from collections import Counter
from collections.abc import Iterator, Mapping

from netplane.model import ABANDONED, BEGUN
from netplane.relays.http_backends import ONCE, TRIAL_SERVER, server_address
from netplane.relays.http_layout import Layout

COMMAND = "show stat -1 2 -1"
"""This command requests the statistics of all backends (management guide, 9.3)."""
CODES = {f"hrsp_{number}xx": f"{number}xx" for number in range(1, 6)}
_COUNTED = CODES | {"stot": BEGUN, "cli_abrt": ABANDONED}
_OUTCOMES = ("stot", "scur", "eresp", "econ", "wretr", "wredis", "cli_abrt", "srv_abrt")

Counts = Counter[tuple[str, str]]
"""Requests are counted by the service's id and the status class: 2xx, 5xx and so on, BEGUN or ABANDONED."""
_ANSWERED = ("hrsp_1xx", "hrsp_2xx", "hrsp_4xx")  # the proxy's own redirects and 503 count as 3xx and 5xx
_MAX_REPORTED = 100


def rows(text: str) -> Iterator[dict[str, str]]:
    """Parse HAProxy's answers to `show stat` into rows by column."""
    return csv.DictReader(text.lstrip().removeprefix("# ").splitlines())


def counts(text: str, owners: Mapping[str, str] | None = None) -> Counts:
    """Parse HAProxy's answer to COMMAND into request counts.

    Args: owners: the service's id of each backend; if not given, backends are named after their services.
    """
    totals: Counts = Counter()
    for row in rows(text):
        name = row["pxname"].partition(".")[0]
        service_id = name if owners is None else owners.get(name)
        for column, code in _COUNTED.items():
            if service_id and (number := (row.get(column) or "").strip()):
                totals[service_id, code] += int(number)
    return totals


def servers_commands(backend: str) -> list[str]:
    """Return the commands that request the statistics of a backend's servers."""
    return [f"show stat {section} 4 -1" for section in (backend, backend + ONCE)]


def counts_twice(info: str) -> bool:
    """Return whether the HAProxy that gave this answer to `show info` may count a broken-off request twice.

    2.6 does not. 3.0.11 counts the connection's error (stream.c) and then the missing answer (http_ana.c).
    """
    version = re.search(r"^Version: (\d+)\.(\d+)", info, re.MULTILINE)
    return version is not None and (int(version[1]), int(version[2])) > (2, 6)


def trial_counts(text: str, *, twice: bool = False) -> Counter[str]:
    """Parse HAProxy's answers to `servers_commands` into counts by the names of TrialUsage's fields.

    Args: twice: see `counts_twice`.
    """
    total: Counter[str] = Counter()
    for row in rows(text):
        if (row.get("svname") or "").startswith(TRIAL_SERVER):
            numbers = {column: int(row.get(column) or 0) for column in (*CODES, *_OUTCOMES)}
            answered = sum(numbers[column] for column in CODES)
            # A request that goes on to another server counts in wredis. A process that an earlier version
            # started also repeats a GET that had a connection, which counts in wretr as well.
            broken = numbers["eresp"] + numbers["wretr"]
            refused = numbers["econ"] + max(0, numbers["wredis"] - numbers["wretr"])
            if twice:
                # Both are lower bounds: half is exact for requests that were broken off, and the tries that
                # ended without a whole answer are exact while no answer is under way.
                ended = numbers["stot"] - numbers["scur"] - numbers["cli_abrt"]
                broken = max((broken + 1) // 2, min(broken, ended - answered - refused + numbers["srv_abrt"]))
            total.update(requests=answered + broken, failed=numbers["hrsp_5xx"] + broken, refused=refused)
            total.update(redirected=numbers["hrsp_3xx"])
    return total


def never_falling(before: Counter[str], now: Counter[str]) -> Counter[str]:
    """Return a trial's counts with no fewer failures than before, as each rise counts against the trial.
    Fewer good answers mean that HAProxy counts anew."""
    good, good_before = (each["requests"] - each["failed"] for each in (now, before))
    missing = max(0, before["failed"] - now["failed"]) if good >= good_before else 0
    return now + Counter(requests=missing, failed=missing) if missing else now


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
