"""A module's tests share a cluster of two machines, made anew after a failure, or each get one of three.

A module can't use both kinds, or one of them and machines of its own: each holds the cache for itself.
"""

import shutil
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.machines.cluster import Cluster, two_machines
from tests.machines.debian import CHOSEN
from tests.machines.group import Group
from tests.machines.machine import CommandFailed
from tests.machines.trio import Trio, three_machines

RECORDS = Path("build/machines", CHOSEN.suite)
"""What the machines printed: their consoles, and their logs after each failed test."""


TOOLS = ("debootstrap", "setpriv", "ip", "nft")


class Formed:
    """The cluster, and whether it can be used as it is."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.whole = cluster, False

    def formed(self) -> Cluster:
        """The cluster with its service running."""
        if not self.whole:
            try:
                self.cluster.found()
            except BaseException:
                _keep_logs(self.cluster, "forming")
                raise
        return self.cluster


@pytest.fixture(scope="session")
def records() -> Path:
    """The folder for what the machines print. The logs of tests that failed in earlier runs stay."""
    if missing := [tool for tool in TOOLS if shutil.which(tool) is None]:
        pytest.exit(f"these tests need {', '.join(missing)}", returncode=2)
    RECORDS.mkdir(parents=True, exist_ok=True)
    for console in RECORDS.glob("*.console"):
        console.unlink()
    return RECORDS.absolute()


@pytest.fixture(scope="module")
def machines(records: Path) -> Iterator[Formed]:
    """Two machines, which are gone afterwards."""
    with two_machines(records) as cluster:
        yield Formed(cluster)


@pytest.fixture
def trio(records: Path) -> Iterator[Trio]:
    """A new cluster of three managers."""
    with three_machines(records) as three:
        try:
            three.found()
        except BaseException:
            _keep_logs(three, "forming")
            raise
        yield three


@pytest.fixture
def cluster(machines: Formed, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """The cluster with its service running."""
    cluster = machines.formed()
    failed = request.session.testsfailed
    yield cluster
    machines.whole = request.session.testsfailed == failed


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Keep the machines' logs of a test that failed."""
    report = yield
    group = next((each for each in item.funcargs.values() if isinstance(each, Group)), None)
    if report.failed and group:
        report.sections.append(("the machines", _keep_logs(group, item.name)))
    return report


def _keep_logs(group: Group, test: str) -> str:
    """Write the journals of the machines that have power to files; says where they are."""
    for machine in (each for each in group.machines if each.has_power):
        try:
            log = machine.run("journalctl --boot --no-pager --output short-monotonic | tail -n 3000", 60)
        except (CommandFailed, OSError) as error:
            log = f"no log: {error}"
        (RECORDS / f"{test}.{machine.name}.log").write_text(log + "\n")
    return f"their logs and consoles are in {RECORDS.absolute()}"
