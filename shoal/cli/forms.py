"""These click classes accept docker's syntax: `--detach=false`, `-n=5`, `list` for `ls`."""

from collections.abc import Callable
from typing import Any, ClassVar, TypeVar

import click

from cluster.errors import InvalidArgument
from cluster.values.booleans import truth

T = TypeVar("T")
Option = Callable[[Callable[..., Any]], Callable[..., Any]]


def value(name: str, read: Callable[[str], T]) -> Callable[[str], T]:
    """Return an option type that parses with `read`, and turns InvalidArgument into a usage error."""

    def convert(text: str) -> T:
        try:
            return read(text)
        except InvalidArgument as error:
            raise click.BadParameter(str(error)) from error

    convert.__name__ = name
    return convert


class Count(click.IntRange):
    """This option type accepts a whole number within bounds."""

    name = "number"


def options(*each: Option) -> Option:
    """Combine several options into one decorator; help shows them in this order."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(each):
            command = option(command)
        return command

    return decorate


def one(names: str, help: str, type: Any = None, **settings: Any) -> Option:
    """Declare an option with one value; `names` is written as `-u --user`, and `settings` are click's."""
    return click.option(*names.split(), type=type, help=f"{help}.", **settings)


def many(names: str, help: str, type: Any = None, **settings: Any) -> Option:
    """Declare an option that may be given several times."""
    return click.option(*names.split(), type=type, multiple=True, help=f"{help}; repeatable.", **settings)


def switch(names: str, help: str) -> Option:
    """Declare a `--x/--no-x` option, whose value is None when it is not given."""
    name = names.split()[-1].removeprefix("--")
    return click.option(*names.split()[:-1], f"--{name}/--no-{name}", default=None, help=f"{help}.")


def flag(names: str, help: str, **settings: Any) -> Option:
    """Declare a boolean flag that is off unless it is given."""
    return click.option(*names.split(), is_flag=True, help=f"{help}.", **settings)


class Command(click.Command):
    """This command's boolean flags may have a value, as Go's may: `--tty=true`, `--tty=false`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments; see click."""
        return super().parse_args(ctx, self._plain(ctx, list(args)))

    def _plain(self, ctx: click.Context, rest: list[str]) -> list[str]:
        """The arguments as click takes them. What follows the first argument of a container is left alone."""
        options = {
            name: param
            for param in self.get_params(ctx)
            if isinstance(param, click.Option)
            for name in (*param.opts, *param.secondary_opts)
        }
        done: list[str] = []
        while rest and rest[0] != "--":
            word = rest.pop(0)
            if not word.startswith("-") or word == "-":
                done.append(word)
                if not ctx.allow_interspersed_args:
                    break
                continue
            arguments, open_ended = (_long if word.startswith("--") else _short)(word, options)
            done += arguments
            if open_ended and rest:
                done.append(rest.pop(0))
        return done + rest


def _long(word: str, options: dict[str, click.Option]) -> tuple[list[str], bool]:
    """`--name` or `--name=value` as click takes it, and whether the next argument is its value."""
    name, equals, value = word.partition("=")
    option = options.get(name)
    if option is None or not option.is_flag:
        return [word], option is not None and not equals
    return _switched(option, name, value) if equals else [word], False


def _short(word: str, options: dict[str, click.Option]) -> tuple[list[str], bool]:
    """The same for `-dp 80`, `-n5` and `-n=5`."""
    for place, letter in enumerate(word[1:], 2):
        option, value = options.get(f"-{letter}"), word[place:]
        if option is None:
            break
        if not option.is_flag:
            return [word[:place] + value.removeprefix("=")], not value
        if value.startswith("="):
            before = [word[: place - 1]] if place > 2 else []
            return before + _switched(option, f"-{letter}", value[1:]), False
    return [word], False


def _switched(option: click.Option, name: str, value: str) -> list[str]:
    try:
        if truth(value):
            return [name]
    except InvalidArgument as error:
        raise click.BadOptionUsage(name, f"{name}={value}: {error}") from error
    return option.secondary_opts[:1]


class Group(click.Group):
    """A group holds such commands, and accepts docker's aliases for some of them."""

    command_class = Command
    aliases: ClassVar = {"list": "ls", "remove": "rm"}

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command of that name, or None."""
        command = super().get_command(ctx, cmd_name)
        return command or super().get_command(ctx, self.aliases.get(cmd_name, ""))
