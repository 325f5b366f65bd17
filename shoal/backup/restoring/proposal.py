"""A restore is first proposed: what it would replace, what deserves a warning, and what is in its way."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.objects.restore import Restore
from shoal.backup.restoring.logins.plan import Login


@dataclass
class Proposal:
    """Checks add to a proposal. One with `obstacles` must change nothing."""

    restore: Restore
    lines: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    obstacles: list[ShoalError] = field(default_factory=list)
    contested: set[str] = field(default_factory=set)
    """An obstacle says already that these services would have to share their data, so they are not placed."""
    logins: list[Login] = field(default_factory=list)
    """The credentials that the restore sets in the restored data. Their change needs no warning."""
    dump_sizes: dict[str, int] = field(default_factory=dict)
    """The size of each dump in bytes, by the name of the first volume that it fills."""
    replaces_run: str = ""
    """The restore takes the place of this run, which has failed."""

    @contextmanager
    def gathering(self) -> Iterator[None]:
        """Note the refusal that the block raises, and go on after the block."""
        try:
            yield
        except (Conflict, InvalidArgument, NotFound) as error:
            self.obstacles.append(error)

    def check(self) -> None:
        """Raise one ShoalError that names all obstacles, if there are any."""
        if not self.obstacles:
            return
        flags = tuple(dict.fromkeys(flag for each in self.obstacles for flag in each.overrides))
        texts = [text for each in self.obstacles for text in each.obstacles or [(str(each), "")]]
        refusal = self.obstacles[0].listing(texts)
        refusal.overrides = flags  # a choice of nodes is one obstacle with several flags
        raise refusal
