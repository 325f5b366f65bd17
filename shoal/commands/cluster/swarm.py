"""`shoal swarm` creates, joins, leaves, updates and unlocks a cluster."""

import sys
from typing import Any

import click
import msgspec

from cluster.defaults import CLUSTER_PORT
from cluster.errors import InvalidArgument, ShoalError, Unavailable
from cluster.protocol.diagnosis import ClusterDiagnosis
from cluster.protocol.reachability import losses, sentences
from cluster.values import text_file
from shoal.cli.forms import flag, many, one
from shoal.cli.output import eprint, print_line, print_warnings
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Engine, Json
from shoal.commands.address_options import address_options
from shoal.commands.cluster.swarm_ca import ca
from shoal.commands.cluster.swarm_settings import settings_flags, with_settings

_START_SECONDS = 720.0
"""shoald waits up to eleven minutes for a manager that starts slowly."""
_availability = one(
    "--availability",
    "The node's availability",
    click.Choice(["active", "pause", "drain"], case_sensitive=False),
    default="active",
)


@click.group()
def swarm() -> None:
    """Manage the cluster: create, join, leave, unlock."""


swarm.add_command(ca)


@swarm.command()
@address_options
@many("--default-addr-pool pools", "An address pool for networks' subnets")
@flag("--force-new-cluster", "Make a new cluster of this manager alone, when the quorum is lost")
@one(
    "--default-addr-pool-mask-length mask_length",
    "The prefix length of subnets from the pool (default 24)",
    int,
    default=0,
)
@one("--data-path-port", "The UDP port of overlay (VXLAN) traffic (default 4789)", int, default=0)
@flag("--autolock", "Keep managers locked after a restart, until `swarm unlock`")
@_availability
@settings_flags
@pass_session
def init(
    session: Session,
    /,
    advertise_addr: str,
    listen_addr: str,
    data_path_addr: str,
    pools: tuple[str, ...],
    mask_length: int,
    data_path_port: int,
    force_new_cluster: bool,
    autolock: bool,
    availability: str,
    **flags: Any,
) -> None:
    """Create a new cluster, with this engine as its first manager."""
    body = {
        "ListenAddr": listen_addr,
        "AdvertiseAddr": advertise_addr,
        "DataPathAddr": data_path_addr,
        "ForceNewCluster": force_new_cluster,
        "AutoLockManagers": autolock,
        "Availability": availability,
        "DataPathPort": data_path_port,
        "SubnetSize": mask_length,
        "Spec": with_settings({}, flags),
    }
    if pools:
        body["DefaultAddrPool"] = list(pools)
    node = session.engine.request("POST", "/swarm/init", body=body, timeout=_START_SECONDS)
    print_line(f"Swarm initialized: current node ({node}) is now a manager.")
    _print_join(session, "worker")
    eprint("`shoal swarm join-token manager` shows how a manager joins.")
    if autolock:
        _print_unlock_key(session)


@swarm.command()
@one("--autolock", "Whether managers stay locked after a restart", bool)
@many("--default-addr-pool pools", "An address pool for new networks' subnets")
@one("--default-addr-pool-mask-length mask_length", "The prefix length of subnets from the pool", int)
@settings_flags
@pass_session
def update(
    session: Session,
    /,
    autolock: bool | None,
    pools: tuple[str, ...],
    mask_length: int | None,
    **flags: Any,
) -> None:
    """Change the cluster's settings."""
    current = session.engine.get("/swarm")
    before = _autolock(current)
    spec = with_settings(current["Spec"], flags)
    if autolock is not None:
        spec["EncryptionConfig"] = {"AutoLockManagers": autolock}
    query: Json = {"defaultAddrPool": ",".join(pools)} if pools else {}
    if mask_length is not None:
        query["subnetSize"] = mask_length
    if spec == current["Spec"] and autolock is None and not query:
        raise InvalidArgument("nothing to change: `shoal swarm update --help` shows what can be")
    session.engine.post("/swarm/update", spec, version=current["Version"]["Index"], **query)
    print_line("Swarm updated.")
    if autolock and not before:
        _print_unlock_key(session)


@swarm.command()
@pass_session
def unlock(session: Session) -> None:
    """Unlock this node's manager; asks for the key, or reads it from a pipe."""
    terminal = sys.stdin.isatty()
    key = click.prompt("Unlock key", hide_input=True, err=True) if terminal else text_file.input_line()
    session.engine.post("/swarm/unlock", {"UnlockKey": key.strip()})


@swarm.command(name="unlock-key")
@flag("--rotate", "Create a new key; keep the old one until all managers have the new one")
@flag("-q --quiet", "Show only the key")
@pass_session
def unlock_key(session: Session, rotate: bool, quiet: bool) -> None:
    """Show the key that unlocks managers."""
    if rotate:
        current = session.engine.get("/swarm")
        if not _autolock(current):
            raise InvalidArgument("autolock is off: `shoal swarm update --autolock true` turns it on")
        query = {"rotateManagerUnlockKey": True, "version": current["Version"]["Index"]}
        session.engine.post("/swarm/update", current["Spec"], **query)
    if quiet:
        print_line(_unlock_key(session))
    else:
        _print_unlock_key(session)


@swarm.command()
@click.argument("address")
@one("--token", "From `shoal swarm join-token`. Others on this machine can see it: --token-file")
@one("--token-file file", "The token is in this file; - reads it from standard input", click.Path())
@address_options
@_availability
@click.option(
    "--check/--no-check", default=True, help="Probe the paths to other nodes afterwards, for some seconds."
)
@pass_session
def join(
    session: Session,
    address: str,
    token: str | None,
    file: str | None,
    advertise_addr: str,
    listen_addr: str,
    data_path_addr: str,
    availability: str,
    check: bool,
) -> None:
    """Join the cluster that the manager at ADDRESS belongs to.

    If a node's certificate expired while the node was off, run this command on it with a join token. The node
    rejoins the cluster and keeps its ID.

    If the cluster's only manager has a new address, run this command on each worker with the new ADDRESS. The
    workers need no token for this, and keep their IDs.
    """
    lacks_token = token is None and file is None and not session.engine.get("/info")["Swarm"].get("NodeID")
    if lacks_token or (token is not None and file is not None):
        raise InvalidArgument("give the join token with --token or with --token-file")
    if file is not None:
        token = (text_file.read_input() if file == "-" else text_file.read(file)).strip()
    remote = address if ":" in address else f"{address}:{CLUSTER_PORT}"
    body = {
        "ListenAddr": listen_addr,
        "AdvertiseAddr": advertise_addr,
        "DataPathAddr": data_path_addr,
        "RemoteAddrs": [remote],
        "JoinToken": token or "",
        "Availability": availability,
    }
    session.engine.request("POST", "/swarm/join", body=body, timeout=_START_SECONDS)
    info = session.engine.get("/info")["Swarm"]
    role = "manager" if info.get("ControlAvailable") else "worker"
    print_line(f"This node joined a swarm as a {role}.")
    if check:
        print_warnings(*path_warnings(session.engine))


@swarm.command()
@flag("-f --force", "Leave even if the cluster may lose its quorum")
@pass_session
def leave(session: Session, force: bool) -> None:
    """Leave the cluster."""
    print_warnings(*(session.engine.post("/swarm/leave", force=force) or {}).get("Warnings", ()))
    print_line("Node left the swarm.")


@swarm.command()
@pass_session
def reclaim(session: Session) -> None:
    """Let this machine, a clone of a node, replace the original machine after it is gone."""
    node_id = session.engine.post("/shoal/cluster/reclaim")["NodeID"]
    print_line(f"This machine is now node {node_id}.")


@swarm.command(name="join-token")
@click.argument("role", type=click.Choice(["worker", "manager"], case_sensitive=False))
@flag("--rotate", "Create a new token; the old one stops working")
@flag("-q --quiet", "Show only the token")
@pass_session
def join_token(session: Session, role: str, rotate: bool, quiet: bool) -> None:
    """Show the command by which a worker or manager joins."""
    if rotate:
        current = session.engine.get("/swarm")
        query = {f"rotate{role.capitalize()}Token": True, "version": current["Version"]["Index"]}
        session.engine.post("/swarm/update", current["Spec"], **query)
    if quiet:
        print_line(session.engine.get("/swarm")["JoinTokens"][role.capitalize()])
    else:
        _print_join(session, role)


def _autolock(swarm: Json) -> bool:
    return bool(swarm["Spec"].get("EncryptionConfig", {}).get("AutoLockManagers"))


def _unlock_key(session: Session) -> str:
    key: str = session.engine.get("/swarm/unlockkey")["UnlockKey"]
    if not key:
        raise InvalidArgument("autolock is off, so there is no unlock key")
    return key


def _print_unlock_key(session: Session) -> None:
    print_line(
        "To unlock a manager after it restarts, run `shoal swarm unlock` there and give this key:",
        "",
        f"    {_unlock_key(session)}",
        "",
        "Keep it in a safe place: without it no restarted manager can be unlocked.",
    )


def _print_join(session: Session, role: str) -> None:
    token = session.engine.get("/swarm")["JoinTokens"][role.capitalize()]
    managers = session.engine.get("/info")["Swarm"].get("RemoteManagers") or []
    if not managers:
        raise Unavailable("this node knows no manager: is it a manager itself? See `shoal info`")
    print_line(
        f"To add a {role} to this swarm, run there:",
        "",
        f"    shoal swarm join --token {token} {managers[0]['Addr']}",
        "",
    )


def path_warnings(engine: Engine) -> list[str]:
    """Return the problems of the node's paths, with their advice. A loss counts if it is there twice: tunnels
    and packet rules for a new node take a moment."""
    try:
        report = _probe(engine)
        lost = losses(report)
        if any(lost):
            report = _probe(engine)
            lost = lost.also_in(losses(report))
    except ShoalError as error:
        return [f"the paths to the other nodes were not probed ({error}): try `shoal doctor --cluster`"]
    names = {node.id: node.hostname or node.id for node in report.nodes}
    public = {node.id: node.public_address for node in report.nodes}
    return list(sentences(lost, names.__getitem__, public.__getitem__, report.data_port))


def _probe(engine: Engine) -> ClusterDiagnosis:
    return msgspec.convert(engine.get("/shoal/cluster/diagnosis", brief=True), ClusterDiagnosis)
