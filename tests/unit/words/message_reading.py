"""Finds code that decides by the wording of a message, by the syntax tree alone.

Code reads a text with `in`, a method of `str` that takes a pattern, or a regular expression. That is a
finding if the text is a message by its name (`str(error)`, `status.message`, `["Err"]`, `reason`), or if the
pattern is a phrase that the source writes elsewhere. A message that was stored or sent may be another
release's, so it is not compared with `==` either. A process may know its own sentence again by its constant.
"""

import ast
import re
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

_SENT = frozenset(
    {"message", "err", "error", "cause", "stopped_because", "created_because", "placed_because"}
)
_MESSAGES = _SENT | {"advice", "detail", "note", "reason", "refusal", "remedy", "sentence", "warning", "why"}
_LISTS = frozenset({"problems", "sentences", "warnings", "why", "advice"})
_STR_METHODS = frozenset(
    {"startswith", "endswith", "partition", "rpartition", "split", "rsplit", "removeprefix", "removesuffix"}
    | {"replace", "find", "rfind", "index", "count"}
)
_RE_METHODS = frozenset({"match", "fullmatch", "search", "findall", "finditer", "sub", "subn", "split"})
_METHODS = _STR_METHODS | _RE_METHODS
_SAME_TEXT = frozenset({"lower", "casefold", "strip", "lstrip", "rstrip"})
_PHRASE = re.compile(r"[a-z]{2}[:,;]? [a-z]{2}|^: [a-z]{3}", re.IGNORECASE)


class Reading(NamedTuple):
    path: str
    function: str
    line: int
    code: str


class _Module:
    """This is what the scan keeps of a module: its trees are too large to hold all at once."""

    def __init__(self, text: str) -> None:
        self.operations: list[tuple[str, ast.Compare | ast.Call]] = []
        self.phrases: list[str] = []
        self.constants: dict[str, str] = {}
        self.imported: dict[str, str] = {}
        self.uses: Counter[str] = Counter()
        pending: list[tuple[str, Any]] = [("", ast.parse(text))]
        while pending:
            function, node = pending.pop()
            kind = type(node)
            if kind is ast.Name:
                self.uses[node.id] += 1
            elif kind is ast.Constant:
                self.phrases += filter(_PHRASE.search, [_literal(node)])
            elif kind is ast.ImportFrom:
                self.imported |= {each.name: f"{node.module.replace('.', '/')}.py" for each in node.names}
            elif not (kind is ast.Expr and type(node.value) is ast.Constant):  # no docstring
                if kind is ast.Compare or (kind is ast.Call and getattr(node.func, "attr", "") in _METHODS):
                    self.operations.append((function, node))
                elif kind is ast.Assign and not function and _PHRASE.search(_literal(node.value)):
                    self.constants[ast.unparse(node.targets[0])] = node.value.value
                elif kind is ast.FunctionDef or kind is ast.AsyncFunctionDef:
                    function = function or node.name
                pending += [(function, child) for child in ast.iter_child_nodes(node)]


def readings(sources: Mapping[str, str]) -> list[Reading]:
    """Return the readings of messages in these modules, which are given by their paths."""
    modules = {path: _Module(text) for path, text in sources.items()}
    written = "\0".join(phrase for module in modules.values() for phrase in module.phrases)

    def is_phrase(module: _Module, node: ast.AST) -> bool:
        """Return whether a part of a pattern is a phrase that another place writes."""
        text = _literal(node)
        if isinstance(node, ast.Name) and node.id.isupper():
            home = modules.get(module.imported.get(node.id, ""), module)
            text = home.constants.get(node.id, "")
            if text and (home is not module or module.uses[node.id] > 2):
                return True
        return bool(_PHRASE.search(text)) and written.count(text) > 1

    return sorted(
        Reading(path, function, node.lineno, ast.unparse(node))
        for path, module in modules.items()
        for function, node in module.operations
        if _reads(node, lambda pattern: any(is_phrase(module, part) for part in ast.walk(pattern)))  # noqa: B023
    )


def _literal(node: ast.AST) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def _reads(node: ast.Compare | ast.Call, has_phrase: Callable[[ast.AST], bool]) -> bool:
    if isinstance(node, ast.Compare):
        left, right = node.left, node.comparators[0]
        if isinstance(node.ops[0], ast.In | ast.NotIn):
            is_key = _literal(left).isidentifier() and isinstance(right, ast.Name)  # "error" in message
            searched = _name(right) in _MESSAGES - _LISTS and not is_key
            listed = isinstance(right, ast.Tuple | ast.Set | ast.List) and _is_sent(left)
            return searched or (listed and any(map(_is_wording, right.elts))) or has_phrase(left)
        equality = isinstance(node.ops[0], ast.Eq | ast.NotEq)
        return equality and any(_is_sent(a) and _is_wording(b) for a, b in ((left, right), (right, left)))
    if not isinstance(node.func, ast.Attribute) or not node.args:
        return False
    method, owner, first = node.func.attr, node.func.value, node.args[0]
    if method in _RE_METHODS and any(_name(each) in _MESSAGES for each in node.args):
        return True
    if method in _RE_METHODS and ast.unparse(owner) == "re":
        return has_phrase(first)
    if method not in _STR_METHODS or _literal(first) in ("\n", "_") or _name(owner) == "structs":
        return False  # layout, and msgspec's `replace`
    return _name(owner) in _MESSAGES or has_phrase(first)


def _name(node: ast.AST) -> str:
    """Return the name of the variable, field or key that an expression stands for, in lower case."""
    match node:
        case (
            ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name)))
        ):
            return name.lower()
        case ast.Call(func=ast.Attribute(attr="get"), args=[ast.Constant(value=str(name)), *_]):
            return name.lower()
        case ast.Subscript(value=inner):
            return "message" if _name(inner) in _LISTS else ""
        case ast.Call(func=ast.Name(id="str" | "repr"), args=[inner]) | ast.BoolOp(values=[inner, *_]):
            return _name(inner)
        case ast.Call(func=ast.Attribute(attr=method, value=inner)) if method in _SAME_TEXT:
            return _name(inner)
    return ""


def _is_sent(node: ast.AST) -> bool:
    return not isinstance(node, ast.Name) and _name(node) in _SENT


def _is_wording(node: ast.AST) -> bool:
    return bool(_literal(node)) or (isinstance(node, ast.Name) and node.id.isupper())
