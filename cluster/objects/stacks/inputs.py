"""An input is something outside the Compose files that they refer to. Only names are recorded, no values."""

from enum import StrEnum

from cluster.objects.base import Record

CLUSTER = "cluster"
"""The source of the values of `shoal env`."""
GIT = "git"
"""The source of the bound files that Git tracks. Other sources are written `WHAT@CHECKOUT`."""
SHELL = "shell"
ENVIRONMENT = "environment."
"""A variable that feeds a service's environment has this before the entry's name."""
STACK_SETTING = "x-shoal:"
"""A variable that feeds a setting of the whole stack has this before the setting's name."""
EVERYTHING = "*"
"""An input with this key may decide about any part of a service."""

Feeds = dict[str, tuple[str, ...]]


class InputKind(StrEnum):
    """The kind of an input says what the keys of its `feeds` are."""

    VARIABLE = "variable"
    """Dotted keys of the service, or `secret:NAME` and `config:NAME` for their content."""
    ENV_FILE = "env-file"
    """Names of environment variables."""
    CONTENT = "content"
    """The file or variable behind a secret or config. The keys are the targets that get the file's mode."""
    BIND = "bind"
    """Paths of files in the container."""
    COMPOSE_FILES = "compose-files"
    """Names of override files."""
    BUILD = "build"
    """Names of the files and folders that a build reads although Git ignores them."""


class Gap(Record, frozen=True, rename="pascal"):
    """Without a variable, its use reads `Default`, between the file's literal texts `Before` and `After`."""

    before: str = ""
    default: str = ""
    after: str = ""

    @property
    def text(self) -> str:
        """A field contains this text if the variable was not set."""
        return self.before + self.default + self.after


class Input(Record, frozen=True, rename="pascal"):
    """A service's input `Feeds` these keys, each from the listed sources, or is `Missing`.

    The client could read the sources in `Readable`, so what they lack was deleted. It can't have the files in
    `Unavailable`, as Git does not bring them. `Target` is a bind's path in the container, or `secret:NAME`
    or `config:NAME`. Unless it is `Optional`, the files can't do without what is missing. `Gaps` has,
    by key, what the file gives without the variable; it is never shown. `Absence` says why a file gives
    less here, if its name alone would mislead. An untracked file with content was `Modified` at this second.

    A stack also remembers the keys that were `Deleted`, as a rollback may bring them back, and the inputs
    that are `Unused` since the service's last deployment, as that may have come from an old commit.
    An env file gave no value to the variables in `Empty`.
    """

    kind: InputKind
    name: str
    place: str = ""
    target: str = ""
    missing: bool = False
    optional: bool = False
    feeds: Feeds = {}
    readable: tuple[str, ...] = ()
    unavailable: tuple[str, ...] = ()
    gaps: dict[str, tuple[Gap, ...]] = {}
    absence: str = ""
    modified: int = 0
    deleted: tuple[str, ...] = ()
    empty: tuple[str, ...] = ()
    unused: bool = False


class ServiceInputs(Record, frozen=True):
    """A service has had these inputs. No other variable went into the specs with these fingerprints."""

    fingerprints: tuple[str, ...] = ()
    inputs: tuple[Input, ...] = ()
