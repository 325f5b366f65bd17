"""A part of the tests, as `make test-changed` hands it to the stages of a run."""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from tests.suite.tiers import Group, Kind


class Subset(msgspec.Struct):
    """The chosen tests."""

    pure: set[str] = set()
    """Of these modules, only the pure tests are chosen."""
    whole: set[str] = set()
    """Modules, or MODULE::FUNCTION, whose tests of every kind are chosen."""

    @classmethod
    def read(cls, path: Path) -> "Subset":
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def write(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(msgspec.json.format(msgspec.json.encode(self, order="deterministic")))

    def has(self, test: str, group: Group) -> bool:
        """Tell whether a test is chosen, by its id."""
        module, function = test.partition("::")[0], test.partition("[")[0]
        return (
            module in self.whole
            or function in self.whole
            or (module in self.pure and group.kind == Kind.PURE)
        )

    def narrow(self, modules: Mapping[str, set[Group]]) -> dict[str, set[Group]]:
        """Return the modules that may have chosen tests, each with the possible groups of those tests."""
        whole = {name.partition("::")[0] for name in self.whole}
        return {
            module: chosen
            for module, groups in modules.items()
            if (chosen := {group for group in groups if module in whole or self.has(module, group)})
        }
