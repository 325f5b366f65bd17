"""`shoal volume abandon` gives up the data that a task waits for."""

import click

from shoal.cli.forms import one
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session, pass_session


@click.command()
@click.argument("sources", metavar="[VOLUME|FOLDER]…", nargs=-1)
@one("--node", "The node that has the data; without names, all of its data is meant", default="")
@one("--to", "Go on with what this node has under the same names; it may be the same node", default="")
@pass_session
def abandon(session: Session, sources: tuple[str, ...], node: str, to: str) -> None:
    """Give up local data, so that its tasks start without it.

    Nothing is deleted or emptied: a task gets what a bound folder or a device holds.
    """
    answer = session.engine.post("/shoal/data/abandon", {"Sources": sources, "Node": node, "To": to})
    for each in answer["Abandoned"]:
        print_line(each["Source"])
        outcome = each.get("Outcome", f"goes on with what {to or 'its next node'} has")  # 0.3.0 tells none
        if to == each["Node"]:
            eprint(f"{each['Source']} stays on {to} as it is: its task {outcome}")
            continue
        eprint(
            f"the copy of {each['Source']} that was last used on {each['Node']} is given up, and not "
            f"deleted: its task {outcome}"
        )
