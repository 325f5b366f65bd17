"""A client reports facts about its checkout of a project, and the managers answer with a verdict."""

from enum import StrEnum
from typing import Annotated

import msgspec

TAKE_OVER = "--take-over"
MAX_MARKS = 40
MAX_FORMER_MARKS = 400
_Mark = Annotated[str, msgspec.Meta(pattern=r"^[a-z]{1,16}:[0-9a-f]{1,40}\Z")]
_Text = Annotated[str, msgspec.Meta(max_length=300)]


class Purpose(StrEnum):
    """The more a command can destroy, the more evidence it needs that the stack is its project's."""

    READ_VALUES = "read-values"
    USE = "use"
    DEPLOY = "deploy"
    DELETE_DATA = "delete-data"


class NameSource(StrEnum):
    """A project's name comes from here."""

    USER = "user"
    """A flag or a variable gives it."""
    FILE = "file"
    FOLDER = "folder"


class Checkout(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """`Marks` identify a project's repository and folder, each as `KIND:HASH`; `Origin` names it for people.

    `FormerMarks` are those that it had earlier in its history. They count as evidence, but are not stored.
    `Project` is its name, taken from `NameSource`. `Named`: its files have a name, used or not.
    `Services` has the files' images by service, "" for a built one. A preview also gets the values of the
    stack `Shared`. `EnvFiles` are the names of the files given by --env-file. `UndeclaredVolumes` are the
    stack's unused volumes that the files lack. `TakeOver` gives the stack to this project.
    """

    marks: Annotated[tuple[_Mark, ...], msgspec.Meta(max_length=MAX_MARKS)] = ()
    origin: _Text = ""
    former_marks: Annotated[tuple[_Mark, ...], msgspec.Meta(max_length=MAX_FORMER_MARKS)] = ()
    project: _Text = ""
    named: bool = False
    name_source: NameSource = NameSource.USER
    environment: _Text = ""
    services: dict[str, str] = {}
    shared: _Text = ""
    env_files: Annotated[tuple[_Text, ...], msgspec.Meta(max_length=100)] = ()
    undeclared_volumes: tuple[str, ...] = ()
    take_over: bool = False


class Question(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """May this checkout act on the stack for this purpose?"""

    checkout: Checkout
    purpose: Purpose


class Verdict(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The checkout may go on unless there are `Objections`. `Flag` would overrule them, if it is not empty.

    `Settled`: no further facts about the checkout would change that. `NeedsEnvironment`: the stack is an
    environment, and the checkout names none. `Notes` and `Warnings` belong into a deployment's plan.
    `FormerName`: the project is deployed under this name, which its folder no longer gives it.
    """

    objections: list[str] = []
    flag: str = ""
    settled: bool = False
    needs_environment: bool = False
    notes: list[str] = []
    warnings: list[str] = []
    former_name: str = ""
