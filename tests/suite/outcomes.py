"""A pytest plugin that writes a run's failures, skips and durations to the file given by `--outcomes`."""

import sys
from collections.abc import Generator
from pathlib import Path

import msgspec
import pytest

from tests.suite.durations import Duration
from tests.suite.processor import Meter


class Outcomes(msgspec.Struct):
    """The results of one run of pytest."""

    failed: set[str] = set()
    """The ids of the tests that failed, also in a fixture."""
    skipped: dict[str, str] = {}
    """The reason of each skip, by the id of the test or module."""
    durations: dict[int, dict[str, Duration]] = {}
    """The duration of each module with its fixtures, by tier."""

    @classmethod
    def read(cls, path: Path) -> "Outcomes":
        """Return what a run has written; nothing if it ended before it could."""
        return msgspec.json.decode(path.read_bytes(), type=cls) if path.exists() else cls()


class Recorder:
    """Collects the reports of a run; with xdist, those of all workers."""

    def __init__(self, path: Path) -> None:
        self._path, self._outcomes = path, Outcomes()

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._note(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._note(report)
        module, tier = report.nodeid.partition("::")[0], dict(report.user_properties).get("tier", 0)
        durations = self._outcomes.durations.setdefault(tier, {})
        wall, used = durations.get(module, Duration())
        durations[module] = Duration(wall + report.duration, used + getattr(report, "processor_seconds", 0.0))

    def pytest_sessionfinish(self) -> None:
        self._path.write_bytes(msgspec.json.encode(self._outcomes))

    def _note(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        if report.failed:
            self._outcomes.failed.add(report.nodeid)
            # At once: pytest itself names it only at the end, which may be half an hour away.
            print(f"\nfailed: {report.nodeid}: {report.longreprtext[-4000:]}", file=sys.stderr, flush=True)
        elif report.skipped:
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
            self._outcomes.skipped[report.nodeid] = reason.removeprefix("Skipped: ")


class Metering:
    """Adds to a test's last report the processor time that its process has used since the test before."""

    def __init__(self) -> None:
        self._meter, self._before = Meter(), 0.0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        with pytest.MonkeyPatch.context() as patch:
            if any(item.get_closest_marker("playground") for item in session.items):
                self._meter.watch_playgrounds(patch)
            self._before = self._meter.seconds()
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown":
            now = self._meter.seconds()
            vars(report)["processor_seconds"], self._before = now - self._before, now
        return report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, help="write failures, skips and durations to this file")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("outcomes"):
        config.pluginmanager.register(Metering())
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(path))
