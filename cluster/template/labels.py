"""Finds which labels of a service a template can read, without rendering it."""

from collections.abc import Iterable, Iterator

from cluster.template.lexer import TemplateError
from cluster.template.parser import Block, Call, Node, Operand, Output, Path, Pipeline, Value, parse

_LABELS = ("Service", "Labels")


def labels_read(texts: Iterable[str]) -> frozenset[str] | None:
    """Return return the keys of the labels that these templates name; None if they may read any."""
    try:
        trees = [parse(text, lambda _: True) for text in texts if "{{" in text]
    except TemplateError:
        return None
    keys = {key for tree in trees for key in _in_nodes(tree)}
    return None if None in keys else frozenset(key for key in keys if key is not None)


def _in_nodes(nodes: Iterable[Node]) -> Iterator[str | None]:
    for node in nodes:
        if isinstance(node, Block):
            yield from _in_pipeline(node.pipeline)
            yield from _in_nodes((*node.body, *node.otherwise))
        elif isinstance(node, Output) and isinstance(node.content, Pipeline):
            yield from _in_pipeline(node.content)


def _in_pipeline(pipeline: Pipeline) -> Iterator[str | None]:
    for command in pipeline.commands:
        yield from _in_operand(command)


def _in_operand(operand: Operand) -> Iterator[str | None]:
    """Yield the keys that are named, and None for the labels as a whole or a record that holds them.

    A variable, or the dot within a block, reaches labels only through an operand that has yielded None.
    """
    match operand:
        case Call("index", (Path(".", ("Service", "Labels")), Value(str(key)))):
            yield key
        case Call(_, arguments):
            for argument in arguments:
                yield from _in_operand(argument)
        case Path(Pipeline() as pipeline):
            yield from _in_pipeline(pipeline)
        case Path("." | "$", ("Service", "Labels", key, *_)):
            yield key
        case Path("." | "$", fields) if fields == _LABELS[: len(fields)]:
            yield None
