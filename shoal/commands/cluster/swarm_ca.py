"""`shoal swarm ca` shows or rotates the root CA."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from cluster.errors import InvalidArgument
from cluster.pki.validity import ROOT_NOTICE, end_of, root_fault, utc
from cluster.values import text_file
from shoal.cli.forms import flag, one
from shoal.cli.output import eprint, print_data
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Engine, Json
from shoal.commands.cluster.swarm_settings import ca_flags, with_settings

_POLL_SECONDS = 0.2
_FILE = click.Path(dir_okay=False, path_type=Path)


@click.command()
@flag("--rotate", "Rotate the root CA: to a new one, or to the one given")
@one("--ca-cert", "The new root's certificate (PEM)", _FILE)
@one("--ca-key", "The new root's key (PEM, without a passphrase)", _FILE)
@flag("-d --detach", "Don't wait until all nodes have new certificates")
@flag("-q --quiet", "Don't show progress")
@ca_flags
@pass_session
def ca(
    session: Session,
    /,
    rotate: bool,
    ca_cert: Path | None,
    ca_key: Path | None,
    detach: bool,
    quiet: bool,
    **flags: Any,
) -> None:
    """Show the root CA's certificate, or rotate the root CA."""
    current = session.engine.get("/swarm")
    if not rotate:
        if ca_cert or ca_key or detach or any(flags.values()):
            raise InvalidArgument("these options are about replacing the root CA: add --rotate")
        print_data(current["TLSInfo"]["TrustRoot"])
        return
    spec = with_settings(current["Spec"], flags)
    config = spec.setdefault("CAConfig", {})
    for field, file in (("SigningCACert", ca_cert), ("SigningCAKey", ca_key)):
        config.pop(field, None)
        if file is not None:
            config[field] = text_file.read(file)
    if ca_cert is None and ca_key is None:
        config["ForceRotate"] = config.get("ForceRotate", 0) + 1
    session.engine.post("/swarm/update", spec, version=current["Version"]["Index"])
    with suppress(InvalidArgument):  # the rotation has begun, whatever this client can read
        _warn_of_dates(current["TLSInfo"]["TrustRoot"], config.get("SigningCACert", ""))
    if not detach:
        print_data(_wait(session.engine, quiet)["TLSInfo"]["TrustRoot"])


def _warn_of_dates(old_root: str, given_root: str) -> None:
    now = time.time_ns()
    if given_root and (end := end_of(given_root.encode())) < now + ROOT_NOTICE:
        eprint(f"Warning: this root CA expires at {utc(end)}. Rotate again by then, or no node can connect.")
    if fault := root_fault(old_root.encode(), now):
        eprint(f"Warning: {fault}. On each worker, run what `docker swarm join-token worker` prints now.")


def _wait(engine: Engine, quiet: bool) -> Json:
    """Until every node has a certificate of the new root, and trusts it alone."""
    told = ""
    while True:
        current: Json = engine.get("/swarm")
        nodes = engine.get("/nodes")
        waiting = [
            node["Description"]["Hostname"]
            for node in nodes
            if node["Description"].get("TLSInfo") != current["TLSInfo"]
        ]
        if not waiting and not current["RootRotationInProgress"]:
            return current
        news = f"{len(nodes) - len(waiting)} of {len(nodes)} nodes; waiting for {', '.join(sorted(waiting))}"
        if waiting and news != told and not quiet:
            eprint(news)
            told = news
        time.sleep(_POLL_SECONDS)
