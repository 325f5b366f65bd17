"""The options that say how long a command waits take a duration or bare seconds."""

import re

import click

from cluster.errors import InvalidArgument
from cluster.seams import SECOND
from cluster.values.quantities import duration
from shoal.cli.forms import Option, one


class _Seconds(click.ParamType[float]):
    name = "duration"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the seconds of `90`, `1.5` or `1m30s`."""
        text = str(value).strip()
        if re.fullmatch(r"\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?|inf(inity)?", text, re.IGNORECASE):
            return float(text)
        try:
            return duration(text) / SECOND
        except InvalidArgument as error:
            self.fail(str(error), param, ctx)


SECONDS = _Seconds()


def is_given(name: str) -> bool:
    """Return whether the user has given the running command this option."""
    source = click.get_current_context().get_parameter_source(name)
    return source is not click.core.ParameterSource.DEFAULT


def wait_option(name: str, help: str, default: str) -> Option:
    """Declare an option for a time to wait, whose default the help shows."""
    return one(name, help, SECONDS, default=default, show_default=True)
