"""Each public name of the releases is there, and takes the arguments that it took."""

import inspect
import re
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from inspect import Parameter
from pathlib import Path
from typing import Annotated, Any, Literal, get_args, get_origin
from unittest.mock import Mock, NonCallableMock

import pytest

from cluster import released
from cluster.seams import SystemClock
from shoal.released.adapting import Member, named
from shoal.released.calls import Calls
from tests.support.releases import RELEASES
from tests.unit.released import forms
from tests.unit.released.record import recorded
from worker.images.store import ImageStore

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

ADVICE = """Code that was written for a release would break:

{faults}

Keep a name that docs/reference/python.md offers. Take any other name that is gone out of names.txt."""

MAY_LOSE = {"1", "2"}
"""Only names of these releases may be listed as removed or changed."""

PARTS = {
    "agents": "manager.dispatcher.dispatcher:Dispatcher",
    "base": "manager.raft.installing:Base",
    "changes": "manager.raft.leading.member_changes:MemberChanges",
    "core": "manager.raft.hooks:Engine",
    "hand_over": "manager.raft.leading.hand_over:HandOver",
    "hooks": "manager.raft.node:RaftNode",
    "index": "worker.images.index:ImageIndex",
    "inquiries": "manager.dispatcher.queries.inquiries:Inquiries",
    "member": "shoal.daemon.swarm.member:Member",
    "members": "manager.raft.members:Members",
    "port": "shoal.daemon.agent.node_port:NodePort",
    "proposals": "manager.raft.leading.proposals:Proposals",
    "renewal": "shoal.daemon.swarm.renewal:Renewal",
    "stepping_aside": "manager.raft.leading.stepping_aside:SteppingAside",
    "shoal_ports": "netplane.node.shoal_ports:ShoalPorts",
    "store": "shoal.daemon.membership:MembershipStore",
    "runtime": "worker.runtime.oci:OCIRuntime",
    "defaults": "worker.runtime.defaults:ContainerDefaults",
    "root": "pathlib:Path",
}
"""The classes of the attributes that members of earlier releases lead through."""

NOTES = Path(released.__file__).parents[2] / "docs/reference/release-notes.md"
LOST = "lost"
MISSING = object()


def subjects(verbs: tuple[str, ...]) -> Iterator[tuple[str, str, str]]:
    """Yield the module, each name and the text of the table's lines that have one of these verbs."""
    for subject, verb, text in released.lines():
        module, _, name = subject.partition(":")
        if verb in verbs and name:
            cls, dot, members = name.partition(".")
            for member in [members] if "(" in members else members.split(","):
                yield module, cls + dot + member, text


def calls_of(value: Any) -> Calls | None:
    """Return all forms of call of a function, method or constructor, if it has earlier ones."""
    if isinstance(value, type):
        candidates = [type(value).__call__, value.__init__, value.__new__]
    else:
        candidates = [getattr(value, "__func__", value)]
    return next(
        (each.calls() for each in candidates if inspect.isfunction(each) and "calls" in vars(each)), None
    )


def accepted(value: Any, today: str) -> list[str]:
    """Return today's form, and then the earlier ones."""
    others, prefix = [], today.partition("(")[0]
    for form in calls.forms[1:] if (calls := calls_of(value)) else ():
        adapter = (
            forms.form(form.call) if form.call.__module__ != Calls.__module__ and not form.removed else today
        )
        kind = "static" * prefix.startswith("static") + "async" * ("async" in adapter.partition("(")[0])
        others.append(LOST * form.removed + kind + forms.written(form.signature))
    return [today, *others]


@cache
def assigned(cls: type) -> set[str]:
    methods = (each for base in cls.__mro__ for each in vars(base).values() if forms.is_shoals(base))
    fields = (name for base in cls.__mro__ for name in inspect.get_annotations(base))
    return {*fields, *(name for each in methods for name in forms.instance_attributes(each))}


@cache
def image_store() -> ImageStore:
    """Its methods are those of its parts, which it takes over as it is made."""
    return ImageStore(Path("/nonexistent"), transport=Mock(), clock=SystemClock())


def of_member(cls: type, path: str, called: bool) -> list[str]:
    """Return the forms of a member, or raise AttributeError."""
    name, _, rest = path.partition(".")
    value = inspect.getattr_static(cls, name, MISSING)
    if value is MISSING and name not in assigned(cls):
        raise AttributeError(name)
    if rest or (called and value is MISSING and name in PARTS):
        return of_member(named(PARTS[name.lstrip("_")]), rest or "__call__", called)
    if isinstance(value, Member):
        if value.verb == "removed:":
            return [LOST]
        if ":" not in value.target:
            return of_member(cls, value.target, called)
        value = named(value.target)
    elif cls is ImageStore and value is MISSING:
        value = getattr(getattr(image_store(), name), "__func__", None)
    if inspect.isfunction(value) and not forms.is_shoals(value):  # inherited from Python's library
        return [forms.written(inspect.signature(value.__get__(cls)))]
    return accepted(value, forms.member_form(value)) if called else [""]


def fault(module: str, name: str, old: str, may_lose: bool) -> str:
    first, _, member = name.partition(".")
    try:
        value = getattr(import_module(module), first)
        today = of_member(value, member, bool(old)) if member else accepted(value, forms.form(value))
    except (AttributeError, ImportError):
        return "is gone"
    if may_lose:
        changed = {(at, each) for at, each, _ in changed_names()}
        if (
            today == [LOST]
            or (getattr(value, "__module__", ""), f"{getattr(value, '__name__', '')}.{member}") in changed
        ):
            return ""
        today = [each.removeprefix(LOST) for each in today]
    kept = [each for each in today if not each.startswith(LOST)]
    if not kept:
        return "may not be listed as removed"
    if all(forms.mismatch(old, each) for each in kept):
        return f"was {old} and is {kept[0]}: {forms.mismatch(old, kept[0])}"
    return ""


@cache
def changed_names() -> list[tuple[str, str, str]]:
    return list(subjects(("changed:",)))


def test_every_released_name_takes_its_arguments() -> None:
    faults = [
        f"{module}:{name} of {RELEASES[int(releases[-1]) - 1]} {why}"
        for module, names in recorded().items()
        for name, releases, old in [("__name__", "1", ""), *names]
        if (why := fault(module, name, old, MAY_LOSE.issuperset(releases)))
    ]
    if faults:
        pytest.fail(ADVICE.format(faults="\n".join(faults)), pytrace=False)


def test_every_release_is_recorded() -> None:
    numbers = {number for names in recorded().values() for each in names for number in each.releases}
    assert len(numbers) == len(RELEASES), "run `python -m tests.unit.released.record`"


def test_no_earlier_member_hides_one_of_today() -> None:
    for module, name, _ in subjects(("->", "removed:")):
        cls, _, member = name.partition(".")
        if member and "(" not in member:
            assert member not in assigned(getattr(import_module(module), cls)), f"{module}:{name}"


def example(annotation: Any) -> Any:
    """Return a value of a type that is not empty."""
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if origin is Literal:
        return arguments[-1]
    if origin is Annotated or type(annotation).__name__ in ("UnionType", "_UnionGenericAlias", "Union"):
        return example(arguments[0])
    if origin in (bool, int, float, str, bytes):
        return {bool: True, int: 2, float: 0.5, str: "text", bytes: b"bytes"}[origin]
    if not isinstance(origin, type) or origin in (Any, Parameter.empty) or origin.__name__ == "Callable":
        return Mock()
    for kind in (tuple, list, frozenset, set):
        if arguments and issubclass(kind, origin):
            return kind([example(arguments[0])])
    if arguments and issubclass(dict, origin):
        return {"key": example(arguments[1])}
    if issubclass(origin, tuple):
        return tuple.__new__(origin, [Mock()])
    return origin() if issubclass(origin, dict) else stand_in(origin)


@cache
def stand_in(kind: type) -> NonCallableMock:
    """Return an instance for `isinstance`. Making one inspects each member of the class."""
    return NonCallableMock(spec=kind)


def undecided() -> Iterator[str]:
    """Call each form with each number of positional arguments. Yield the names where releases differ."""
    for module, name in dict.fromkeys(each[:2] for each in subjects(("was", "by"))):
        first, _, member = name.partition(".")
        value = getattr(import_module(module), first)
        calls = calls_of(inspect.getattr_static(value, member) if member else value)
        assert calls is not None, f"{module}:{name}"
        if any("Annotated" in str(form.signature) for form in calls.forms):
            continue  # values decide, not types: see test_adapters.py
        for form in calls.forms:
            every = list(form.signature.parameters.values())
            ordered = [each for each in every if each.kind is each.POSITIONAL_OR_KEYWORD]
            if form.removed or (every and every[-1].kind is Parameter.VAR_KEYWORD):
                continue
            for count in range(len(ordered) + 1):
                rest = [
                    each for each in every[count:] if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
                ]
                keywords = {
                    each.name: example(each.annotation) for each in rest if each.default is each.empty
                }
                try:
                    chosen = calls._form_of([example(each.annotation) for each in ordered[:count]], keywords)
                except RuntimeWarning:  # warnings are errors here
                    yield f"{module}:{name}"
                    continue
                except TypeError as error:
                    if "versions of Shoal differ" not in str(error) or form is calls.forms[0]:
                        raise
                    yield f"{module}:{name}"
                    continue
                meant = [form.renamed.get(each.name, each.name) for each in ordered[:count]]
                read = [chosen.renamed.get(each, each) for each in chosen.signature.parameters][:count]
                assert read == meant, f"{module}:{name}"


def test_no_call_is_misread_and_the_release_notes_name_the_ambiguous() -> None:
    text = NOTES.read_text().partition("can't be told apart")[2].partition("\n\n")[0]
    assert set(undecided()) == set(re.findall(r"`([\w.]+:[\w.]+)`", text))


def test_the_release_notes_say_what_the_table_says_of_lost_names() -> None:
    listed = set()
    for names, text in re.findall(r"^\| (`\w+\.[\w.]+:.*) \| (.*) \|$", NOTES.read_text(), re.MULTILINE):
        for group in names.split("; "):
            first, *others = re.findall(r"`(.*?)`", group)
            module, _, name = first.partition(":")
            cls = re.split(r"[.(]", name)[0]
            listed |= {
                (module, each, text.replace("`", "").lower())
                for each in (name, *(cls + each for each in others))
            }
    assert listed == {
        (module, name, text.lower()) for module, name, text in subjects(("removed:", "changed:"))
    }
