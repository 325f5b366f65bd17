"""`shoal support-bundle` asks shoald for each part, and reads this machine itself where that fails."""

import platform
import sys
from datetime import UTC, datetime
from pathlib import Path

import click
import msgspec

from cluster.errors import InvalidArgument, Unavailable
from cluster.values.version import VERSION
from shoal.cli import systems
from shoal.cli.archive_files import archive_target
from shoal.cli.forms import one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session
from shoal.tools.support.answers import Answers
from shoal.tools.support.bundle import Bundle

_ANSWER_SECONDS, _NODE_SECONDS = 15, 130
_CLUSTER = "shoald's state, problems, nodes, services and tasks"
_NODE = "the node's versions, settings, log and doctor's findings"
_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command("support-bundle")
@one("-o --output", "Write to this file, or - (default: shoal-support-TIME.tar.gz)", metavar="FILE")
@one("--log-file", "On the node: shoald's log, if it is down and does not log to the journal", _FILE)
@one("--config-file", "On the node: shoald's settings, if it is down and does not use the usual file", _FILE)
@pass_session
def support_bundle(
    session: Session, output: str | None, log_file: Path | None, config_file: Path | None
) -> None:
    """Write an archive for a bug report: versions, settings, problems, recent log and doctor's findings.

    The archive contains no secrets, values of variables or output of tasks, and it is not uploaded. On a
    node, the command works even while shoald is down. It lists anything that it could not collect, with the
    reason.
    """
    host = session.endpoint.hosts[0]
    socket = Path(host.removeprefix("unix://")) if host.startswith("unix://") and systems.is_linux() else None
    if socket is None and (log_file or config_file):
        raise InvalidArgument("--log-file and --config-file name a node's files: run the command on the node")
    if not host.startswith("ssh://"):  # a login may ask for a password
        session.timeout_seconds = _ANSWER_SECONDS
    now = datetime.now(UTC)
    name = f"shoal-support-{now:%Y%m%d-%H%M%S}"
    output = output or f"{name}.tar.gz"
    with archive_target(output) as target:
        bundle = _collect(session, socket, log_file, config_file)
        bundle.write(target, name, int(now.timestamp()))
    for line in bundle.gaps():
        eprint(line)
    if output != "-":
        print_line(output)


def _collect(session: Session, socket: Path | None, log: Path | None, config: Path | None) -> Bundle:
    bundle = Bundle()
    bundle.add("client.json", {"Shoal": VERSION, "Python": platform.python_version(), "System": sys.platform})
    answered = False
    with bundle.collecting(_CLUSTER):
        answers = Answers(bundle, session.engine)
        answers.add_version()
        answered = True
        answers.add_cluster()
    if socket is None and not answered:
        raise Unavailable(f"{bundle.missing[_CLUSTER]}. Run `sudo shoal support-bundle` on the node")
    if answered and not (log or config):
        with bundle.collecting(_NODE):
            told = session.engine.request("GET", "/shoal/node/support", timeout=_NODE_SECONDS)
            part = msgspec.convert(told, Bundle)
            return Bundle(bundle.files | part.files, bundle.missing | part.missing)
    reason = bundle.missing.pop(_NODE, "shoald can't be asked")
    if socket is None:
        bundle.missing[_NODE] = f"{reason}. Run `sudo shoal support-bundle` on the node"
        return bundle
    with bundle.collecting(_NODE):
        from shoal.tools.support import node  # it needs Linux

        node.add_node(bundle, node.find(socket), log, config)
    return bundle
