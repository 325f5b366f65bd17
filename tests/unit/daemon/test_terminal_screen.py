"""The web page's terminal reads control sequences, however they are split."""

import json
import random
import shutil
import subprocess
from importlib import resources
from typing import Any

import pytest

pytestmark = pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")

_SHOW = """
console.log(JSON.stringify(cases.map((pieces) => {
  const screen = new Screen(3, 6);
  for (const piece of pieces) screen.write(piece);
  return screen.lines.map((line) => line.map((cell) => cell.text));
})));
"""


def shown(cases: list[list[str]]) -> Any:
    source = resources.files("shoal.page").joinpath("screen.js").read_text(encoding="utf-8")
    script = f"{source}\nconst cases = {json.dumps(cases)};{_SHOW}".encode()
    ran = subprocess.run(["node", "--input-type=module"], input=script, capture_output=True, check=True)
    return json.loads(ran.stdout)


def test_what_shells_and_editors_send() -> None:
    wanted = {
        "abcdefg": "abcdef|g|",
        "abcdef\r\ng": "abcdef|g|",
        "1\r\n2\r\n3\r\n4": "2|3|4",
        "abc\x1b[2D\x1b[P": "ac||",
        "a\x1b[?1049h\x1b[2;2Hvi\x1b[?1049lb": "ab||",
        "1\r\n2\r\n3\x1b[1;2r\x1b[L": "|1|3",
        "\x1b]0;title\x07\x1b[1;38;5;9m界x": "界x||",
    }
    screens = shown([[each] for each in wanted])
    assert ["|".join("".join(line).rstrip() for line in each) for each in screens] == [*wanted.values()]


def test_any_output_keeps_the_size_and_may_be_split_anywhere() -> None:
    rng = random.Random(1)
    words = [*"\x1b\r\n\b\t\x07界\u0301;:?02789@ABCDHJKLMPSTXZbhlmrsu", *["\x1b["] * 15, "?1049", "99999"]
    texts = ["".join(rng.choices(words, k=200)) for _ in range(300)]
    whole = shown([[text] for text in texts])
    assert whole == shown([list(text) for text in texts])
    assert all([len(line) for line in screen] == [6, 6, 6] for screen in whole)
