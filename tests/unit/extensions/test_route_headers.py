"""A Compose file's response headers reach the label as they are written."""

import pytest

from shoal.compose.sections import extensions
from shoal.compose.syntax.document import parse
from shoal.compose.syntax.node import ComposeError, Remarks


def headers(text):
    return extensions.read(parse(f"http: {{headers: {text}}}", "compose.yml", Remarks()))["http.headers"]


@pytest.mark.parametrize("text", ['{X-A: "1.10", X-B: true}', '["X-A: 1.10", "X-B: true"]'])
def test_a_mapping_and_a_list_mean_the_same(text):
    assert headers(text) == "X-A: 1.10\nX-B: true"


@pytest.mark.parametrize("number", ["1.10", "010"])
def test_a_number_needs_quotes(number):
    with pytest.raises(ComposeError, match=r"X-A.*quotes"):
        headers(f"{{X-A: {number}}}")
