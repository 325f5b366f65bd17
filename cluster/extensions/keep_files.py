"""A service may keep its containers' files across restarts, as Docker Compose does.

A container's *files* are its writable layer, its anonymous volumes and its writable copies of configs. A task
is never restarted, so the slot's next task takes the files over from the container that has ended. The
*files id* names one such set of files: it is the id of the task that began with the image's files.

New content of a mounted secret or config counts as a restart, as Compose mounts such files from the host.

Invariant: at most one running container has a set of files. The managers decide which files a new task gets
(`manager.orchestrator.successors.kept_files`), and the node moves them (`worker.agent.execution.kept_files`).
"""

from cluster.extensions.options import Extension, Form, Labels, Modes, Option, Who
from cluster.extensions.parsers import boolean
from cluster.objects import Task
from cluster.values.stack_label import KEEPS_FILES

KEEP_FILES = Option(
    "shoal.keep-files",
    boolean,
    "Keep the files that a container writes outside its volumes when it crashes, is restarted or is stopped",
    "true",
    form=Form.SWITCH,
)
KEPT_FILES = Extension(
    "Kept files",
    "reference/services.md#files-outside-volumes",
    [KEEP_FILES],
    who=Who.TEAM,
    modes=Modes.NO_JOBS,
    carried=True,
)

RESTART_STEP = 1_000_000
"""A restart that keeps the files raises `ForceUpdate` by this step. Any other change of `ForceUpdate`, such
as the 1 that `docker service update --force` adds, asks for fresh containers."""


def keeps_files(labels: Labels) -> bool:
    """Return whether a service with these labels keeps its files, by its option or its stack's default."""
    stated = KEEP_FILES.get(labels)
    return KEEPS_FILES in (labels or ()) if stated is None else stated


def is_keeping(task: Task) -> bool:
    """Return whether a task's files are meant for its successor. Jobs and one-off tasks start fresh."""
    return task.one_off is None and task.job_iteration is None and keeps_files(task.service_labels)


def files_id(task: Task) -> str:
    """Return the id of a task's files. A task on another node than its predecessor's has its own."""
    return task.files_of if task.files_of and task.node_id in ("", task.ran_on) else task.id
