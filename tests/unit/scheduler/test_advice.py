"""Whichever filter rejects a node, the explanation says what to do."""

from types import SimpleNamespace

import pytest

from manager.scheduler import filters, why


@pytest.mark.parametrize("name", [name for name, _ in filters._WORDING.values()])
def test_each_filter_has_advice(name):
    (advice,) = why.advice([SimpleNamespace(filter=name)])
    assert advice.endswith(".")
