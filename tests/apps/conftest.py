"""A module's tests share a shop, on the module's `SITE`; after a failure the next test gets a new one."""

from collections.abc import Generator, Iterator
from contextlib import ExitStack

import pytest

from tests.apps.sites import Site
from tests.apps.stack import Shop
from tests.playground.conftest import docker_command

__all__ = ["docker_command"]

_PASSED = pytest.StashKey[bool]()


class Shared:
    """The module's shop, opened when a test needs it."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self._stack = ExitStack()
        self.shop: Shop | None = None

    def open(self) -> Shop:
        """Return the shop."""
        self.shop = self.shop or self._stack.enter_context(self.site.open())
        return self.shop

    def after(self, *, passed: bool) -> None:
        """Keep the shop for the next test, unless this one failed."""
        if not passed:
            self.close()

    def close(self) -> None:
        """Take it down, with its cluster."""
        self.shop = None
        self._stack.close()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Note how a test ended, and show what the daemons complained of if it failed."""
    report = yield
    if call.when != "teardown":
        item.stash[_PASSED] = report.passed
        shared = item.funcargs.get("shared")
        if report.failed and isinstance(shared, Shared) and shared.shop:
            report.sections.append(("the hosts' daemons", shared.shop.cluster.troubles()))
    return report


@pytest.fixture(scope="module")
def shared(request: pytest.FixtureRequest) -> Iterator[Shared]:
    shared = Shared(getattr(request.module, "SITE", Site()))
    try:
        yield shared
    finally:
        shared.close()


@pytest.fixture(autouse=True)
def renewal(request: pytest.FixtureRequest, shared: Shared) -> Iterator[None]:
    yield
    shared.after(passed=request.node.stash.get(_PASSED, False))  # an interrupted test has no result


@pytest.fixture
def shop(shared: Shared) -> Shop:
    """The shop amid writes, all its stores on one host. A test that passes has mended what it broke."""
    shop = shared.open()
    shop.cluster.mark()
    shop.manager = "host1"
    shop.gather()
    shop.await_writes()
    return shop
