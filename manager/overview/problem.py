"""A problem is something wrong with the cluster, as `shoal top`, the web page and notifications tell it."""

from typing import NamedTuple


class Problem(NamedTuple):
    """A problem says what is wrong and why in `text`, and what to do in `advice`, in whole sentences.

    `key` stays the same while the fault lasts, whatever the text says: "KIND/SUBJECT", as "node/ID".
    """

    key: str
    text: str
    advice: str = ""

    def __str__(self) -> str:
        return f"{self.text} {self.advice}" if self.advice else self.text
