"""A cron job runs on a schedule as in crontab(5). A day with a change of the clock has each time once, as in
Debian's cron."""

import zoneinfo
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from functools import cache, lru_cache
from typing import NamedTuple

import cronsim

from cluster.errors import InvalidArgument
from cluster.extensions.options import BadLabel, Extension, Labels, Modes, Option, Who
from cluster.extensions.parsers import choice
from cluster.seams import SECOND

LABEL = "shoal.schedule"
ZONE_LABEL = "shoal.schedule.timezone"
OVERLAP_LABEL = "shoal.schedule.overlap"
MISSED_LABEL = "shoal.schedule.missed"
OVERLAPS, MISSED = ("wait", "stop"), ("run", "skip")
"""What happens when the last run has not ended, and when no manager was there in time. Default: the first."""
LATE = 60 * SECOND
"""So much later a run is still in time."""

_WORDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELDS = 5
_RECENTLY = 1_700_000_000 * SECOND


class Schedule(NamedTuple):
    """A schedule has the times at which a job runs."""

    times: str
    zone: tzinfo = UTC
    stops_last: bool = False
    """A run that has not ended makes way for the next one, which waits for its end otherwise."""
    skips_missed: bool = False

    def following(self, now: int) -> int:
        """Return the next time after `now`, in ns of the Unix clock."""
        # In an hour that the clocks repeat, the next time of day may be one of the first pass.
        return next(time for time in self._from(now, back=False) if time > now)

    def latest(self, now: int) -> int:
        """Return the last time up to `now`, in ns of the Unix clock."""
        last = next(time for time in self._from(now + SECOND, back=True) if time <= now)
        while (later := self.following(last)) <= now:
            last = later
        return last

    def _from(self, now: int, *, back: bool) -> Iterator[int]:
        moment = datetime.fromtimestamp(now // SECOND, self.zone)
        return (int(time.timestamp()) * SECOND for time in cronsim.CronSim(self.times, moment, reverse=back))


def schedule(labels: Labels) -> Schedule | None:
    """Return a job's schedule; None if it has none, or if its times or time zone are bad."""
    if labels and LABEL in labels:
        with suppress(InvalidArgument):
            return _build(labels)
    return None


def _build(labels: Mapping[str, str]) -> Schedule:
    return in_zone(labels[LABEL], labels.get(ZONE_LABEL, ""))._replace(
        stops_last=_OVERLAP.get(labels) == "stop", skips_missed=_MISSED.get(labels) == "skip"
    )


@lru_cache(1000)
def in_zone(times: str, zone: str) -> Schedule:
    """Return the schedule of a cron expression in a time zone. Raises BadLabel."""
    schedule = Schedule(_TIMES.parse(times), _ZONE.parse(zone))
    try:
        schedule.following(_RECENTLY)
    except StopIteration as error:
        raise BadLabel(LABEL, f"the clocks of {zone} always skip {times!r}") from error
    return schedule


def _zone(text: str) -> tzinfo:
    try:
        return zoneinfo.ZoneInfo(text.strip()) if text.strip() else UTC
    except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise InvalidArgument(f"{text!r} is no time zone: write a name such as Europe/Berlin") from error


def _zone_name(text: str) -> str:
    return _zone_names().get(text.lower().replace(" ", "_"), text)


@cache
def _zone_names() -> dict[str, str]:
    return {name.lower(): name for name in zoneinfo.available_timezones()}


def _times(text: str) -> str:
    times = _WORDS.get(text.strip().lower(), " ".join(text.split()))
    try:
        if len(times.split()) != _FIELDS:
            raise cronsim.CronSimError(f"it has {len(times.split())} fields, not {_FIELDS}")
        Schedule(times).following(0)  # the calendar repeats: a time that comes once comes again
    except (cronsim.CronSimError, StopIteration, ValueError) as error:
        why = str(error) or "that time never comes"
        raise InvalidArgument(
            f"{text!r} can't be read: {why[:1].lower()}{why[1:]}. Write minute, hour, day, month and "
            'weekday, as "30 4 * * 1-5" for half past four on working days, or @daily'
        ) from error
    return times


_TIMES = Option(
    LABEL, _times, "Cron schedule of a job, or @daily", "30 4 * * 1-5", key="schedule.cron", flag="--schedule"
)
_ZONE = Option(
    ZONE_LABEL,
    _zone,
    "Time zone of the schedule (default UTC)",
    "Asia/Tokyo",
    flag="--timezone",
    respell=_zone_name,
)
_OVERLAP = Option(OVERLAP_LABEL, choice(*OVERLAPS), "If the last run goes on: wait (default) or stop", "stop")
_MISSED = Option(MISSED_LABEL, choice(*MISSED), "If a run was missed: run once (default) or skip", "skip")
CRON = Extension(
    "Cron schedule",
    "how-to/jobs.md#schedule-a-cron-job",
    [_TIMES, _ZONE, _OVERLAP, _MISSED],
    who=Who.TEAM,
    modes=Modes.JOBS,
    switch=LABEL,
    build=lambda spec: _build(spec.labels or {}),
)
