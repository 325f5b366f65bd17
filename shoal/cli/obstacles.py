"""A command gathers all that is in its way, so that one refusal names everything."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from cluster.api.deployments import Refusal
from cluster.errors import Conflict, InvalidArgument, ShoalError, together


def no_terminal() -> InvalidArgument:
    """Return the refusal of a command that needs a confirmation, and can't ask for it."""
    return InvalidArgument("this command requires confirmation, but there is no terminal").unless("--yes")


class Obstacles:
    """These are the refusals that a command has met so far. While there are any, it must change nothing."""

    def __init__(self) -> None:
        self._errors: list[ShoalError] = []

    def __bool__(self) -> bool:
        return bool(self._errors)

    @property
    def has_overrides(self) -> bool:
        """Tell whether the refusal will end with a command, which must then have all that it needs."""
        return any(each.overrides for each in self._errors)

    def add(self, *errors: ShoalError) -> None:
        """Note refusals. `ShoalError.unless` names the flag that overrides one."""
        self._errors += errors

    def add_reported(self, refusals: Iterable[Refusal]) -> None:
        """Note refusals of the managers' plan."""
        self.add(*(each.as_conflict() for each in refusals))

    @contextmanager
    def gathering(self) -> Iterator[None]:
        """Note the refusal that the block raises, and go on after the block."""
        try:
            yield
        except (Conflict, InvalidArgument) as error:
            self.add(error)

    @contextmanager
    def reported(self) -> Iterator[None]:
        """Let an error that ends the block early name the noted refusals, too."""
        try:
            yield
        except ShoalError as error:
            self.add(error)
        self.check()

    def check(self) -> None:
        """Raise one ShoalError for all that was noted, if anything was."""
        errors, self._errors = self._errors, []
        if errors:
            raise together(errors)
