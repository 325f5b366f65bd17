"""The life of `examples/django`, short enough for CI: it has one good release and two bad ones."""

import pytest

from tests.apps.real.application import Defect
from tests.apps.real.applications import Django
from tests.apps.real.life import Life
from tests.apps.real.project import on_new_cluster

# Requests can fail in a drain on an overloaded machine (docs/reference/stability.md).
pytestmark = [pytest.mark.playground, pytest.mark.foreground, pytest.mark.long, pytest.mark.timeout(900)]


def test_django_is_released_without_a_failed_request() -> None:
    with on_new_cluster(Django()) as project:
        Life(project, rate=3).live(good_releases=1, defects=(Defect.CRASH, Defect.MIGRATION))
