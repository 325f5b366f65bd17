"""Expands templates (see `cluster.template`) for one task on one node."""

from collections.abc import Callable, Mapping
from functools import cache

from cluster import template
from cluster.objects import NodeDescription, Task
from cluster.objects.template_fields import task_fields
from worker.agent.executor import TaskRejected


class Template:
    """A Template expands templates for one task on one node."""

    def __init__(self, task: Task, node: NodeDescription | Callable[[], NodeDescription]) -> None:
        """A function for `node` is called when the first template needs it: few tasks have any."""
        self._fields = cache(lambda: task_fields(task, node() if callable(node) else node))

    def expand(self, text: str, functions: Mapping[str, template.Function] | None = None) -> str:
        """Return the text with its templates expanded. Raises TaskRejected if that fails."""
        try:
            return template.expand(text, self._fields(), functions) if "{{" in text else text
        except template.TemplateError as error:
            raise TaskRejected(str(error)) from error

    def expand_all(self, texts: Mapping[str, str] | None) -> dict[str, str] | None:
        """Return the mapping with the templates in its values expanded."""
        return None if texts is None else {key: self.expand(value) for key, value in texts.items()}
