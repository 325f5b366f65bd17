"""An env file's line ends count only inside quotes, as in Compose."""

from pathlib import Path

import pytest

from shoal.compose.project.variables import read_env
from shoal.compose.syntax.node import Remarks


@pytest.mark.parametrize(("end", "inside"), [("\n", "\n"), ("\r\n", "\r\n"), ("\r", "\n")])
def test_only_quotes_keep_a_carriage_return(tmp_path: Path, end: str, inside: str) -> None:
    text = "# note\nA=1\n\nE=\nK\nM=\"a\nb\"\nS='a\nb' # note\nZ=z\n"
    (tmp_path / "env").write_bytes(text.replace("\n", end).encode())
    found = read_env(tmp_path / "env", {"K": "k"}, Remarks(), {})
    assert found == {"A": "1", "E": "", "K": "k", "M": f"a{inside}b", "S": f"a{inside}b", "Z": "z"}
