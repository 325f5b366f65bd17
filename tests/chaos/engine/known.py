"""What a client knows of its things by the answers that it had: facts, and what is in doubt."""

from dataclasses import dataclass, field
from typing import Generic, TypeVar

T = TypeVar("T")


class Fact(Generic[T]):
    """The values that something may have.

    A request without an answer may have had its effect, or not. It may even have it yet, later than others
    that were answered, until nothing is under way any more: then `settle`.
    """

    def __init__(self, value: T) -> None:
        self.may = {value}
        self._under_way = False

    def told(self, value: T) -> None:
        """An answer says so."""
        self.may = {*self.may, value} if self._under_way else {value}

    def unsure(self, value: T) -> None:
        """It may be so now, or become so."""
        self.may.add(value)
        self._under_way = True

    def certain(self, value: T) -> bool:
        """It is so, and nothing else is possible."""
        return self.may == {value}

    def settle(self, value: T) -> bool:
        """It is seen to be so, with nothing under way. False if that can't be."""
        possible = value in self.may
        self.may, self._under_way = {value}, False
        return possible


@dataclass
class Thing:
    """A container, an image's name, a volume or a network that a client has asked for."""

    kind: str
    name: str
    exists: Fact[bool]
    files: dict[str, str] = field(default_factory=dict)
    """What was put there and acknowledged: digests by paths."""
    content: str = ""
    """What an image's label says, the same for all its names."""


@dataclass
class Container(Thing):
    """A container, and how it was asked for."""

    image: Thing | None = None
    """The name that it was created by. A prune may take its image's other names."""
    volume: Thing | None = None
    network: Thing | None = None
    port: int = 0
    policy: str = ""
    removed_at_end: bool = False
    ends: bool = False
    """Its program ends by itself."""
    running: Fact[bool] = field(default_factory=lambda: Fact(False))
    title: Fact[str] = field(default_factory=lambda: Fact(""))
    shares: Fact[int] = field(default_factory=lambda: Fact(0))


@dataclass
class Known:
    """All things of one client."""

    owner: str
    containers: list[Container] = field(default_factory=list)
    others: list[Thing] = field(default_factory=list)

    def of(self, kind: str) -> list[Thing]:
        """Those volumes, networks or images that are there for certain."""
        return [each for each in self.others if each.kind == kind and each.exists.certain(True)]

    def held(self, thing: Thing) -> bool:
        """A container needs a thing for certain. One that does not run needs no network, and with `--rm` a
        new daemon may have removed it."""
        return any(
            thing in (each.image, each.volume, each.network)
            and each.exists.certain(True)
            and (each.running.certain(True) or not (thing.kind == "network" or each.removed_at_end))
            for each in self.containers
        )
