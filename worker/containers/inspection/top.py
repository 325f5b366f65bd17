"""`docker top` lists a container's processes with this host's ps."""

import asyncio
from collections.abc import Collection

from cluster.errors import InvalidArgument, Unavailable

DEFAULT_PS_ARGS = "-ef"
_WITHOUT_ENVIRONMENT = ("", DEFAULT_PS_ARGS, "aux", "waux")


def check_hides_environment(arguments: str) -> None:
    """Raise InvalidArgument for all but the usual arguments: ps has many ways to show the environment."""
    if arguments.strip() not in _WITHOUT_ENVIRONMENT:
        raise InvalidArgument("the container has secrets in its environment, so ps takes only -ef or aux")


async def processes(pids: Collection[int], arguments: str) -> tuple[list[str], list[list[str]]]:
    """Run ps; return its titles and a row for each process. Raises InvalidArgument without a PID column."""
    try:
        ps = await asyncio.create_subprocess_exec(
            "ps",
            *(arguments or DEFAULT_PS_ARGS).split(),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
    except FileNotFoundError:
        raise Unavailable("ps is not installed on this node: install the package procps") from None
    output, errors = await ps.communicate()
    if ps.returncode != 0:
        raise InvalidArgument(f"ps: {errors.decode(errors='replace').strip()}")
    return select(output.decode(errors="replace"), pids)


def select(output: str, pids: Collection[int]) -> tuple[list[str], list[list[str]]]:
    """Return the titles and these processes' rows from ps's output. The last column may hold spaces."""
    lines = output.splitlines()
    titles = lines[0].split() if lines else []
    if "PID" not in titles:
        raise InvalidArgument("Couldn't find PID field in ps output")
    column = titles.index("PID")
    rows = []
    for line in lines[1:]:
        fields = line.split(None, len(titles) - 1)
        if len(fields) > column and fields[column].isdigit() and int(fields[column]) in pids:
            rows.append(fields)
    return titles, rows
