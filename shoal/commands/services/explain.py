"""`shoal service explain` and `shoal task explain` say why a service or task is in its state."""

import re
import textwrap
import time

import click

from shoal.cli.advised import QUOTED_COMMAND, addressed
from shoal.cli.formats import json_option
from shoal.cli.output import print_json, print_line
from shoal.cli.problem_mark import problem_mark
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Json
from shoal.commands.service_names import only_as_typed, resolved

_WIDTH = 100
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`])")
_AGE = re.compile(r"[\d.]+ \w+ ago")
_SECTIONS = (
    ("Role", "role"),
    ("Why", "why"),
    ("Problems", "listed"),
    ("Placement", "where"),
    ("History", "before"),
    ("Next", "next"),
    ("Advice", "do"),
)


@click.command(name="explain")
@click.argument("name", metavar="SERVICE")
@json_option
@pass_session
def service_explain(session: Session, name: str, as_json: bool) -> None:
    """Explain the state of SERVICE, what happens next, and what to do."""
    report = resolved(session, name, lambda each: session.engine.get(f"/shoal/services/{each}/explain"))
    if as_json:
        print_json(report)
        return
    print_line(report["Summary"])
    _print_sections(_with_problems(report) | {"Role": [f"It is {report['Profile']['Text']}."]})
    for task in report["Tasks"]:
        print_line("", f"{task['Summary']} ({task['ID']})")
        _print_sections({key: value for key, value in task.items() if key != "Advice"})


@click.group()
def task() -> None:
    """Explain and move tasks, also by live migration."""


@task.command()
@click.argument("name", metavar="TASK")
@json_option
@pass_session
def explain(session: Session, name: str, as_json: bool) -> None:
    """Say why TASK waits, runs where it does or ended, and what happens next.

    TASK is an id, or a name as `docker service ps` shows it: web.3 is the latest task in that slot.
    """
    report = resolved(session, name, lambda each: session.engine.get(f"/shoal/tasks/{each}/explain"))
    if as_json:
        print_json(report)
        return
    print_line(f"{report['Summary']} ({report['ID']})")
    _print_sections(_with_problems(report))


@task.command()
@click.argument("name", metavar="TASK")
@click.argument("node", metavar="NODE")
@pass_session
def move(session: Session, name: str, node: str) -> None:
    """Move TASK to NODE, and print the id of the task that takes its place there.

    The old task stops once the new task is running. `docker service ps` shows the progress of the move, or
    the reason if it fails.
    """

    def move_task(each: str) -> Json:
        return dict(session.engine.post(f"/shoal/tasks/{each}/move", {"Node": node}))

    print_line(only_as_typed(session, name, f"task move {{}} {node}", move_task)["ID"])


def _with_problems(report: Json) -> Json:
    """Return a report with a line for each of its problems, without the sentences that it has already."""
    parts = (report, *report.get("Tasks", ()))
    printed = _comparable(
        " ".join(text for part in parts for key, _ in _SECTIONS for text in part.get(key) or ())
    )
    lines, advice = [], list(report.get("Advice") or ())

    def new(text: str) -> list[str]:
        nonlocal printed
        sentences = [
            each for each in _SENTENCE_END.split(text) if _comparable(each).rstrip(".") not in printed
        ]
        printed += _comparable(text)
        return sentences

    for problem in report.get("ProblemDetails", ()):
        sentences = new(problem["Text"])
        # The problem that tasks are missing only sums up their explanations. A task's lacks the count.
        if problem["Key"] == f"service/{report.get('ServiceID', report['ID'])}":
            sentences = sentences[:1] if "ServiceID" in report else []
        lines.append(" ".join((*sentences, problem_mark(problem, time.time_ns()))))
        advice += new(problem["Advice"])
    return report | {"Problems": lines, "Advice": advice}


def _comparable(text: str) -> str:
    """A problem is worded at another moment than the report, so their ages differ."""
    return _AGE.sub("", text.lower())


def _print_sections(report: Json) -> None:
    for key, label in _SECTIONS:
        for number, sentence in enumerate(report.get(key) or ()):
            head = f"  {(label + ':') if not number else '':8}"
            print_line(*_wrapped(addressed(sentence), head))


def _wrapped(sentence: str, head: str) -> list[str]:
    """Break a sentence into lines, but no command in it: that must work when it is pasted."""
    glued = QUOTED_COMMAND.sub(lambda command: command[0].replace(" ", "\0"), sentence)
    lines = textwrap.wrap(
        glued,
        _WIDTH,
        initial_indent=head,
        subsequent_indent=" " * len(head),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\0", " ") for line in lines]
