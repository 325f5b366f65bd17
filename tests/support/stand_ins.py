"""Finds the uses of an imported name that a stand-in (cluster/system/late_imports.py) can't serve."""

import ast
from collections.abc import Iterator


def unserved_uses(tree: ast.Module, kinds: dict[str, str]) -> Iterator[tuple[str, int]]:
    """Yield name and line of each. `kinds` says of each name whether it is a module, function or class."""
    served: set[ast.AST | None] = set()
    for node in ast.walk(tree):  # parents come before their children
        match node:
            case ast.arg(annotation=ast.expr() as hint) | ast.FunctionDef(returns=ast.expr() as hint):
                served.update(ast.walk(hint))
            case ast.AsyncFunctionDef(returns=ast.expr() as hint):
                served.update(ast.walk(hint))
            case ast.Call(func=ast.Name(id="isinstance"), args=[_, ast.Name() as kind]):
                served.add(kind)
            case ast.Call(
                func=ast.Name(id="partial" | "map") | ast.Attribute(attr="to_thread"), args=[first, *_]
            ):
                served.add(first)  # they only call it
            case ast.Call(func=called):
                served.add(called)
            case ast.Attribute(value=owner, attr=attribute, ctx=ast.Load()) if not attribute.endswith("_"):
                served.add(owner)
            case ast.Name(id=name) if name in kinds:
                if kinds[name] not in ("module", "function", "class") or node not in served:
                    yield name, node.lineno
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):  # nothing reads a variable's annotation
            hints = (each.annotation for each in ast.walk(node) if isinstance(each, ast.AnnAssign))
            served.update(part for hint in hints for part in ast.walk(hint))
        elif isinstance(node, ast.ClassDef):  # but a field's is read
            hints = (each.annotation for each in node.body if isinstance(each, ast.AnnAssign))
            served.difference_update(part for hint in hints for part in ast.walk(hint))
