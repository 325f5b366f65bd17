"""An option is declared once. Its label, flag, Compose key, check, help and reference line follow from that.

Releases that did not know a label stored any value for it. So `get` and the extensions' readers never raise:
a bad value counts as off. `faults` says what is wrong.
"""

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from functools import cached_property
from typing import Any, Generic, NamedTuple, TypeVar

from msgspec.structs import replace

from cluster.errors import ErrorCode, InvalidArgument
from cluster.spec import ServiceSpec

T = TypeVar("T")
Labels = Mapping[str, str] | None

_MAX_TRIED = 32
"""So many labels are left out in turn, to find those that a bad combination is due to."""
NAMESPACE = "shoal."
PORT_SUFFIX = re.compile(r"\.(?P<port>[1-9][0-9]{0,4})(?:/(?P<protocol>tcp|udp|sctp))?\Z")
_GROUP = re.compile(r"[a-z0-9][a-z0-9_-]{0,31}", re.ASCII)
_UNITS = {
    **dict.fromkeys(("ms", "msec", "millisecond", "milliseconds"), "ms"),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), "s"),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), "m"),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), "h"),
}
_PART = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?) ?([a-z]{1,12}) ?")
_MAX_DURATION = 80


def unquoted(text: str) -> str:
    """Return a value without the quotes that a list of labels in YAML, or a second shell, has left in it."""
    text = text.strip()
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "'\"" else text


def respelled(text: str) -> str:
    """Return a word in lower case and a duration with Go's units; any other text as it is.

    A label has one spelling, so `5 min` and `Stop` are not stored. Flags and Compose keys rewrite such a
    value, and the refusal of a label names the spelling that works.
    """
    if text.isalpha():
        return text.lower()
    parts = _PART.findall(text) if len(text) <= _MAX_DURATION and not _PART.sub("", text) else []
    if parts and all(unit in _UNITS for _, unit in parts):
        return "".join(number + _UNITS[unit] for number, unit in parts)
    return text


class Form(Enum):
    """The form of an option decides how flags and Compose files write its value."""

    VALUE = auto()
    LIST = auto()  # items with commas between them; a repeatable flag, a list in YAML
    SWITCH = auto()  # --NAME and --no-NAME write true and false
    FLAG = auto()  # --NAME writes true, --no-NAME removes the label
    HEADERS = auto()  # lines of `Name: value`; a repeatable flag, a mapping or list in YAML
    PAGE = auto()  # HTML; flags and Compose files may name a file instead


class Who(Enum):
    """RBAC lets these users set an option."""

    TEAM = "deployer"
    BY_VALUE = "deployer, or [more](../how-to/rbac.md) for some values"  # see manager.rbac.needs
    DEPLOYER = "deployer who is not limited to stacks"
    ADMIN = "admin"


class Modes(Enum):
    """An extension works with services of these modes."""

    ALL = "all services"
    REPLICATED = "replicated services"
    NO_JOBS = "replicated and global services"
    JOBS = "jobs"

    def include(self, spec: ServiceSpec) -> bool:
        """Return whether the service has one of these modes."""
        if spec.mode.replicated_job is not None or spec.mode.global_job is not None:
            return self in (Modes.ALL, Modes.JOBS)
        return self is not Modes.JOBS and (spec.mode.global_ is None or self is not Modes.REPLICATED)


class BadLabel(InvalidArgument):
    """A label's value is bad. `reason` says why, without the label."""

    def __init__(self, label: str, reason: str) -> None:
        super().__init__(f"label {label}: {reason}")
        self.reason = reason


class Fault(NamedTuple):
    """A fault is a reason to refuse a label. `effect` says what becomes of such a label if it is stored."""

    label: str
    message: str
    effect: str = ""
    error_code: str = ErrorCode.OTHER
    shared: bool = False  # the message is about a combination, and need not name this label


@dataclass(frozen=True)
class Option(Generic[T]):
    """An option is one `shoal.*` label of a service. `parser` raises InvalidArgument for a bad value."""

    label: str
    parser: Callable[[str], T]
    help: str
    example: str
    _: KW_ONLY
    form: Form = Form.VALUE
    flag: str = ""  # default: the Compose key with dashes for dots
    key: str = ""  # under x-shoal; default: the label without its namespace
    field: str = ""  # in the result of `Extension.parse`; default: the label's last part
    needs: str = ""  # another label of the extension, without which this one is refused
    who: Who | None = None  # default: as for the extension
    on_nodes: bool = False  # nodes carry the option out, so tasks carry its label
    per_port: bool = False  # the label may end in .PORT or .PORT/PROTOCOL
    sensitive: bool = False  # the value may hold a password, so the audit log leaves it out
    from_flag: Callable[[str], object] | None = None  # checks one value of the flag, and normalizes it
    doubt: Callable[[T], str] | None = None  # warns of a valid value that is probably a mistake
    respell: Callable[[str], str] = respelled  # what a value that `parser` refuses may mean
    if_bad: str = "It counts as not set"  # what a warning says of a bad stored value
    carried: bool = True  # False: tasks don't carry the label, even if they carry its extension's others
    may_name_group: bool = False  # earlier releases took the label's last part as the name of a group

    @property
    def compose_key(self) -> str:
        """The option has this key under `x-shoal:` in a Compose service."""
        return self.key or self.label.removeprefix(NAMESPACE)

    @property
    def flag_name(self) -> str:
        """The option has this flag, unless its extension has one flag for all options."""
        return self.flag or f"--{self.compose_key.replace('.', '-')}"

    @property
    def field_name(self) -> str:
        """The option's value has this name in its extension's settings."""
        return self.field or self.label.rpartition(".")[2].replace("-", "_")

    def get(self, labels: Labels) -> T | None:
        """Return the option's value in a service's labels; None if it is not set, or bad."""
        if not labels or self.label not in labels:
            return None
        try:
            return self.parser(labels[self.label])
        except InvalidArgument:
            return None

    def parse(self, text: str, label: str = "") -> T:
        """Return the value of a label's text. Raises InvalidArgument, which names the label."""
        try:
            return self.parser(text)
        except InvalidArgument as error:
            hint = f"; did you mean {meant}?" if (meant := self.spelled(text)) != text else ""
            raise BadLabel(label or self.label, f"{error}{hint}") from error

    def spelled(self, text: str) -> str:
        """Return a value in the spelling that labels have; unchanged if it is valid, or has no meaning."""
        if not _refusal(self.parser, text):
            return text
        plain = unquoted(text)
        meant = (each for each in (plain, self.respell(plain)) if each and not _refusal(self.parser, each))
        return next(meant, text)


@dataclass(frozen=True, eq=False)
class Extension:
    """An extension is a feature with its options. Their labels begin with the same two parts."""

    title: str
    page: str  # in docs/
    options: Sequence[Option[Any]]
    _: KW_ONLY
    who: Who = Who.ADMIN
    modes: Modes = Modes.ALL
    switch: str = ""  # the label that turns the feature on, and that all others need
    build: Callable[[ServiceSpec], object] | None = (
        None  # makes the settings; raises if they can't work together
    )
    doubts: Callable[[ServiceSpec], Iterator[str]] | None = None  # warns of labels that the spec defeats
    flag: str = ""  # one repeatable flag that takes NAME=VALUE, in place of a flag for each option
    carried: bool = False  # the labels are read from tasks, by managers or nodes
    replaces_tasks: bool = False  # another value takes a new container
    grouped: bool = False  # a name may stand before a label's last part, for a further set of the options

    @cached_property
    def by_label(self) -> Mapping[str, Option[Any]]:
        """The options are here by their labels."""
        return {option.label: option for option in self.options}

    @cached_property
    def labels(self) -> tuple[str, ...]:
        """The options have these labels."""
        return tuple(self.by_label)

    @cached_property
    def prefix(self) -> str:
        """The labels begin with this text, such as `shoal.scale.`, or are this text without its last dot."""
        return ".".join(self.labels[0].split(".")[:2]) + "."

    @property
    def is_off(self) -> str:
        """A fault has this effect if it turns the whole feature off."""
        return f"{self.title} is off"

    def owns(self, label: str) -> bool:
        """Return whether the extension judges a label. With several options it owns all behind its prefix."""
        return label in self.by_label or (len(self.options) > 1 and label.startswith(self.prefix))

    def find(self, label: str) -> Option[Any] | None:
        """Return the option that a label sets, also for one port or group; None if there is none."""
        if group := self.group_of(label):
            return self.by_label[self.prefix + label.removeprefix(f"{self.prefix}{group}.")]
        if (port := PORT_SUFFIX.search(label)) is None or int(port["port"]) > 65535:
            return self.by_label.get(label)
        option = self.by_label.get(label[: port.start()])
        return option if option is not None and option.per_port else None

    def group_of(self, label: str) -> str:
        """Return the name of the group whose option a label sets: `api` of `shoal.http.api.path`; or ""."""
        if not self.grouped or not label.startswith(self.prefix):
            return ""
        group, _, last = label.removeprefix(self.prefix).partition(".")
        namesake = self.by_label.get(self.prefix + group)
        is_name = _GROUP.fullmatch(group) and (namesake is None or namesake.may_name_group)
        return group if is_name and self.prefix + last in self.by_label else ""

    def parse(self, labels: Labels, *, strict: bool = False) -> dict[str, Any]:
        """Return the values of the options that are set, by field name. A bad value is left out, or with
        `strict` raises InvalidArgument."""
        if not labels or self.by_label.keys().isdisjoint(labels.keys()):
            return {}
        return {
            option.field_name: value
            for label, option in self.by_label.items()
            if label in labels
            and (value := option.parse(labels[label]) if strict else option.get(labels)) is not None
        }

    def faults(self, spec: ServiceSpec) -> Iterator[Fault]:
        """Yield all that is wrong with a service's labels of this extension."""
        given = {label: text for label, text in (spec.labels or {}).items() if self.owns(label)}
        known = {label: option for label in given if (option := self.find(label)) is not None}
        for label in sorted(given.keys() - known.keys()):
            ports = ", also with .PORT or .PORT/PROTOCOL" if self.options[0].per_port else ""
            groups = f", also as {self.prefix}NAME.OPTION with a NAME in lower case" if self.grouped else ""
            yield Fault(label, f"label {label} is unknown: there are {', '.join(self.labels)}{ports}{groups}")
        broken, off = "", self.is_off
        if known and self.build is not None and (not self.switch or self.switch in given):
            broken = _refusal(self.build, spec)
        explained = not broken
        for label, option in known.items():
            if message := _refusal(option.parse, given[label], label):
                explained |= message == broken
                yield Fault(label, message, off if broken else option.if_bad)
            for needed in (option.needs, self.switch):
                if needed and needed not in (spec.labels or ()):
                    add = f"add {needed}={shlex.quote(self.by_label[needed].example)}"
                    yield Fault(label, f"label {label} goes with {needed} only: {add}", "It has no effect")
            if not self.modes.include(spec) and option.get(given) is not False:
                how = ": --mode replicated-job or global-job" if self.modes is Modes.JOBS else ""
                message = f"label {label} goes with {self.modes.value} only{how}"
                yield Fault(label, message, error_code=ErrorCode.WRONG_MODE)
        if not explained and self.build is not None:
            optional = [label for label in known if label != self.switch][:_MAX_TRIED]
            causes = [label for label in optional if _refusal(self.build, _without(spec, label)) != broken]
            yield from (Fault(label, broken, off, shared=True) for label in causes or known)

    def check(self, spec: ServiceSpec) -> None:
        """Raise InvalidArgument for the first fault of a service's labels of this extension."""
        for fault in self.faults(spec):
            raise InvalidArgument(fault.message).coded(fault.error_code)

    def check_labels(self, labels: Labels) -> None:
        """Raise InvalidArgument for the first fault of these labels on a replicated service."""
        self.check(ServiceSpec(labels=dict(labels or {})))


def _without(spec: ServiceSpec, label: str) -> ServiceSpec:
    return replace(spec, labels={key: value for key, value in (spec.labels or {}).items() if key != label})


def _refusal(check: Callable[..., object], *arguments: object) -> str:
    try:
        check(*arguments)
    except InvalidArgument as error:
        return str(error)
    return ""
