"""Divide test modules between machines, so that each machine needs about the same time."""

import re
from argparse import ArgumentTypeError
from collections.abc import Iterable, Mapping
from typing import NamedTuple


class Shard(NamedTuple):
    """One of `total` shares, numbered from 1."""

    number: int
    total: int

    def __str__(self) -> str:
        return f"{self.number}/{self.total}"

    @classmethod
    def parse(cls, text: str) -> "Shard":
        """Read what `str` writes."""
        match = re.fullmatch(r"(\d+)/(\d+)", text)
        if not match or not 1 <= int(match[1]) <= int(match[2]):
            raise ArgumentTypeError(f"{text!r} is no shard: write 2/3 for the second of three")
        return cls(int(match[1]), int(match[2]))

    def share(self, modules: Iterable[str], seconds: Mapping[str, int]) -> list[str]:
        """Return this shard's modules. Longest first, each module goes to the shard with the least work."""
        loads, own = [0] * self.total, []
        for module in sorted(modules, key=lambda module: (-seconds.get(module, 0), module)):
            least = loads.index(min(loads))
            loads[least] += seconds.get(module) or 1
            if least == self.number - 1:
                own.append(module)
        return own
