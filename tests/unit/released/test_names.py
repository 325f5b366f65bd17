"""Each public name of the releases is there, and takes the arguments that it took."""

from collections.abc import Iterator
from functools import cache
from importlib import import_module

import pytest

from tests.unit.released import forms
from tests.unit.released.record import recorded

ADVICE = """Code that was written for a release would break:

{faults}

Put a new parameter or field last and give it a default, and keep the old names of parameters and members.
A module or name that has moved needs a line in cluster/released.txt, whose header shows how.
Don't edit names.txt: it says what the releases had."""

members = cache(forms.members)


def faults(releases: str) -> Iterator[str]:
    for module, names in recorded().items():
        for name, numbers, old in names:
            if not set(numbers) & set(releases):
                continue
            first, _, member = name.partition(".")
            try:
                value = getattr(import_module(module), first)
                new = members(value)[member] if member else forms.form(value)
            except (AttributeError, ImportError, KeyError):
                yield f"{module}:{name} [{numbers}] is gone"
                continue
            if why := forms.mismatch(old, new):
                yield f"{module}:{name} [{numbers}] was {old} and is {new}: {why}"


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_every_released_name_takes_its_arguments() -> None:
    if broken := list(faults("3")):
        pytest.fail(ADVICE.format(faults="\n".join(broken)), pytrace=False)
