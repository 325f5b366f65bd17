"""Reads a stack's files as today and as the first release did, which stands in for what is refused today."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from cluster.values import text_file
from shoal.client.stacks.namespace import Namespace
from shoal.compose.compose_file import ComposeFiles, Source, read_trees, trees
from shoal.compose.stack import Examined, check
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.earlier.compose import texts
from shoal.earlier.compose.differences import EARLIER, warn_of_contents, warn_of_differences
from shoal.earlier.compose.refused import Key, refused_keys, with_earlier
from shoal.earlier.compose.risks import Readings
from shoal.earlier.compose.tree import earlier_tree


def read(source: Source, remarks: Remarks, *, interpolated: bool = True) -> ComposeFiles:
    """Read and merge the files. Mistakes become remarks; what has one is left out."""
    roots = trees(source, remarks, interpolated=interpolated)
    return read_trees(roots, source, remarks, fallback=refused_env_file)


def refused_env_file(path: Path, variables: Mapping[str, str]) -> tuple[dict[str, str], str]:
    """Read an `env_file` that docker refuses, and return it with a warning. Raises InvalidArgument."""
    given = texts.variables(text_file.read(path))
    values = {name: variables.get(name) if value is None else value for name, value in given.items()}
    warning = f"the file is read as {EARLIER} read it, without quotes and remarks"
    return {name: value for name, value in values.items() if value is not None}, warning


def compared(roots: Sequence[Node], source: Source, namespace: Namespace, parsing: Remarks) -> Examined:
    """Read and check the files' trees, and warn where the first release read them otherwise."""
    examined = _examine(roots, source, namespace, parsing)
    if (tree := earlier_tree(source)) is None:
        return examined
    if examined.remarks.mistakes:
        examined = _taken_as_earlier(examined, tree, source, parsing) or examined
    plain = replace(source, variables={"HOME": home} if (home := source.variables.get("HOME")) else {})
    earlier = read_trees([tree], plain, Remarks(), fallback=refused_env_file)
    warn_of_differences(examined.files, earlier, examined.remarks)
    warn_of_contents(examined.files, source, examined.remarks)
    readings = Readings(examined.files, earlier.config, namespace)
    stack = replace(examined.stack, warnings=tuple(examined.remarks.warnings), readings=readings)
    return replace(examined, stack=stack)


def _examine(roots: Sequence[Node], source: Source, namespace: Namespace, parsing: Remarks) -> Examined:
    remarks = Remarks(list(parsing.mistakes), dict(parsing.warnings))
    files = read_trees(roots, source, remarks, fallback=refused_env_file)
    readable = not remarks.mistakes
    return Examined(files, check(files, namespace, source.variables, remarks), remarks, readable)


def _taken_as_earlier(refused: Examined, tree: Node, source: Source, parsing: Remarks) -> Examined | None:
    """Return the stack with the earlier reading of each refused key; None if that leaves a mistake."""
    examined, taken = refused, dict[Key, Node]()
    while examined.remarks.mistakes:
        roots = examined.files.roots
        keys = refused_keys(roots, ComposeError.of(examined.remarks.mistakes).paths)
        if not keys.keys() - taken.keys():
            return None
        for key in keys.keys() - taken.keys():
            taken[key] = examined.files.at(*key)
            roots = with_earlier(roots, tree, key)
        gone = {path for paths in keys.values() for path in paths}
        parsing = Remarks([each for each in parsing.mistakes if not each.paths <= gone], parsing.warnings)
        examined = _examine(roots, source, refused.stack.namespace, parsing)
    for _, node in sorted(taken.items(), key=lambda each: each[0]):
        warning = (
            f"docker's rules refuse this, so it is read as {EARLIER} read it: `shoal stack config` shows how"
        )
        examined.remarks.warn(node, warning)
    return examined
