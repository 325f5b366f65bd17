"""Loads a stack from its Compose files: today's reading, compared with the first release's."""

from shoal.client.stacks.namespace import Namespace
from shoal.compose.compose_file import Source, trees, without_collector
from shoal.compose.stack import Examined, Stack
from shoal.compose.syntax.node import Remarks
from shoal.earlier.compose.comparison import compared


def load(source: Source, name: str) -> Stack:
    """Load the stack of that name. Raises ComposeError for all mistakes in the files, and InvalidArgument."""
    loaded = examine(source, Namespace(name))
    loaded.remarks.check()
    return loaded.stack


def examine(source: Source, namespace: Namespace) -> Examined:
    """Read and check the files, and compare that with what the first release read."""
    with without_collector():
        parsing = Remarks()
        return compared(trees(source, parsing), source, namespace, parsing)
