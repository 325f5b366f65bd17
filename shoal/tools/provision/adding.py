"""Adds machines to a cluster: it looks at all, installs on all, and joins one after the other.

Each step is decided from what is found, so an interrupted command goes on when it is run again.
"""

import os
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from cluster.defaults import CLUSTER_PORT
from cluster.errors import Conflict, InvalidArgument, ShoalError
from cluster.values.ports import host_and_port
from cluster.values.version import VERSION
from shoal.cli.output import eprint, print_line
from shoal.cli.session import Session
from shoal.client.engine.endpoint import Source, choose, docker_folder, on_a_node
from shoal.client.engine.errors import Unreachable
from shoal.client.engine.known_clusters import KnownClusters
from shoal.client.engine.requests import Engine
from shoal.client.engine.ssh import Destination
from shoal.tools.install.libraries import requirements
from shoal.tools.provision import decide, exposure, network, overlaps, wheel
from shoal.tools.provision.decide import Survey
from shoal.tools.provision.machine import Machine

_AT_ONCE = 8
_REJOIN_ATTEMPTS, _PAUSE_SECONDS = 30, 2.0
_OR_NEW = "name a manager with --host, or create another cluster with --new-cluster"


def add(session: Session, hosts: tuple[str, ...], manager: bool | None, advertise: str, new: bool) -> None:
    """Carry out `shoal node add`. Raises ShoalError."""
    machines = [Machine(each) for each in dict.fromkeys(map(Destination.parse, hosts))]
    if len(machines) > 1 and advertise[:1] in set("0123456789["):
        raise InvalidArgument("one address can't serve several machines: give --advertise-addr an interface")
    first, known = machines[0], KnownClusters(docker_folder())
    engine = None if new else _cluster(session, first.destination)
    with ExitStack() as stack:
        for machine in machines:
            stack.enter_context(closing(machine)).log_in()
        surveys = {machine: machine.survey() for machine in machines}
        surveys |= _repair(surveys)
        if engine is None and surveys[first].manages:
            engine = stack.enter_context(closing(_take_up(session, first, known)))
        if engine is None and manager is False and not surveys[first].joined:
            raise InvalidArgument(
                f"there is no cluster for a worker to join: add {first.name} without --worker"
            )
        code = wheel.code()
        digest = wheel.digest(code)
        _check(surveys, engine, digest)
        _warn_of_overlaps(surveys, engine)
        _install([each for each in machines if decide.needs_installation(surveys[each], digest)], code)
        for machine in machines:
            survey = machine.survey(brief=True)  # two names may mean one machine
            if survey.swarm is None:
                raise ShoalError(
                    f"{machine.name}: shoald does not answer at {machine.socket}; "
                    "see `journalctl -u shoald` there"
                )
            _check({machine: survey}, engine, survey.digest)
            if engine is None:
                address = advertise or _first_address(machine, machines[1:])
                machine.shoal("swarm", "init", f"--advertise-addr={address}")
                role = "manager"
                engine = stack.enter_context(closing(_take_up(session, machine, known)))
            elif survey.joined:
                role = "manager" if survey.manages else "worker"
            else:
                role = decide.role(engine.get("/nodes"), manager)
                _join(machine, engine, role, advertise)
            if machine is first:  # also if a later machine fails, as the earlier ones stay in the cluster
                stack.callback(_warn_of_exposure, engine)
            if role == "manager":
                _stand_by(machine, engine, known)
            _tell(machine, survey, role, manager)
        assert engine is not None
        nodes = engine.get("/nodes")
        for line in decide.shared_hostnames(nodes):
            eprint(f"warning: {line}")
        if sum(node["Spec"]["Role"] == "manager" for node in nodes) == 2:
            eprint("warning: with two managers, the loss of either stops all changes: add a third")


def _cluster(session: Session, first: Destination) -> Engine | None:
    """Return the engine of the cluster that the client uses; None if the first machine is to provide it."""
    hosts, source = session.endpoint.hosts, session.endpoint.source
    if source is Source.LOCAL and not on_a_node():
        return None
    is_first = hosts[0].startswith("ssh://") and Destination.parse(hosts[0]).host == first.host
    try:
        swarm = session.engine.get("/info")["Swarm"]
    except Unreachable as error:
        if is_first:
            return None
        raise Unreachable(f"{error}\nnothing was added: {_OR_NEW}") from error
    if Survey(swarm=swarm).manages and decide.is_shoal(session.engine.get("/version")):
        return session.engine
    if is_first or (source is Source.LOCAL and swarm["LocalNodeState"] == "inactive"):
        return None
    raise Conflict(f"{hosts[0]} is no manager of a Shoal cluster: {_OR_NEW}")


def _check(surveys: dict[Machine, Survey], engine: Engine | None, digest: str) -> None:
    members = [node["ID"] for node in engine.get("/nodes")] if engine else []
    obstacles = {
        machine.name: decide.obstacle(survey, members, digest) for machine, survey in surveys.items()
    }
    if refused := [f"{name} can't be added: {why}" for name, why in obstacles.items() if why]:
        raise Conflict("\n".join(refused))


def _warn_of_overlaps(surveys: dict[Machine, Survey], engine: Engine | None) -> None:
    """A new cluster chooses its subnets beside what its first machine uses."""
    new = {machine: survey for machine, survey in surveys.items() if not survey.joined}
    networks = engine.get("/networks") if engine and new else []
    lines = [
        f"warning: {machine.name}: {text}"
        for machine, survey in new.items()
        for text in overlaps.warnings(survey.claims, networks)
    ]
    if lines:
        eprint(
            "\n".join([*lines, "Create such a network again with another subnet; `shoal top` has the steps"])
        )


def _repair(surveys: dict[Machine, Survey]) -> dict[Machine, Survey]:
    """Install Shoal again on members where it can't start, and return their new surveys. The cluster is not
    asked: it may have no quorum without them."""
    broken = {machine: survey for machine, survey in surveys.items() if decide.needs_repair(survey)}
    for machine, survey in broken.items():
        if why := decide.repair_obstacle(survey, VERSION):
            raise Conflict(f"{machine.name} can't be repaired: {why}")
        eprint(f"{machine.name}: its Shoal can't start, and is installed again; its containers and data stay")
    if broken:
        _install(list(broken), wheel.code())
    return {machine: _rejoined(machine) for machine in broken}


def _rejoined(machine: Machine) -> Survey:
    """Return a restarted member's survey, once it has found its cluster or has had time to."""
    for _ in range(_REJOIN_ATTEMPTS):
        if (machine.survey(brief=True).swarm or {}).get("LocalNodeState") != "pending":
            break
        time.sleep(_PAUSE_SECONDS)
    return machine.survey()


def _install(wanted: list[Machine], code: dict[str, bytes]) -> None:
    if not wanted:
        return
    eprint(f"Installing Shoal on {', '.join(machine.name for machine in wanted)}; this may take minutes")
    packed = wheel.pack(code, requirements())
    pool = ThreadPoolExecutor(_AT_ONCE)
    try:
        ends = [each.exception() for each in [pool.submit(machine.install, packed) for machine in wanted]]
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # after Ctrl-C, the end of the logins ends the threads
    if failed := [str(error) for error in ends if error]:
        raise ShoalError("\n".join(["the installation failed; run the command again to go on", *failed]))


def _first_address(first: Machine, others: list[Machine]) -> str:
    """Return the address that a new cluster's first machine advertises; "" leaves that to its daemon.

    Each other machine will advertise the address from which it reaches this one.
    """
    word = secrets.token_hex(16)
    with first.answering(word) as candidates, ThreadPoolExecutor(_AT_ONCE) as pool:
        if not candidates:
            return ""
        addresses = [each.address for each in candidates]
        probes = dict(pool.map(lambda each: (each.name, each.probe(addresses, CLUSTER_PORT, word)), others))
    chosen = network.choose(candidates, probes, first.address)
    eprint(f"{first.name}: {network.explanation(chosen, candidates, probes)}")
    return chosen.address


def _warn_of_exposure(engine: Engine) -> None:
    try:
        lines = exposure.of_cluster(engine)
    except ShoalError as error:
        lines = [f"warning: run `shoal system exposure` to see if traffic crosses a public network: {error}"]
    for line in lines:
        eprint(line)


def _take_up(session: Session, machine: Machine, known: KnownClusters) -> Engine:
    """Make a manager's cluster the one that later commands use, and return its engine."""
    _grant(machine)
    host = str(machine.destination)
    try:
        known.set_default(host)
    except OSError as error:
        eprint(f"warning: {known.path} can't be written: {error.strerror}")
    if choose(session.host, session.context, os.environ, node=on_a_node()).hosts[0] == host:
        eprint(f"`shoal` now uses the cluster at {host}")
    else:
        eprint(f"To use this cluster from here, set SHOAL_HOST={host}")
    return Engine(host, on_warning=eprint)


def _grant(machine: Machine) -> None:
    if machine.grant():
        eprint(
            f"{machine.name}: {machine.user} is now in the group docker, which has root's power without sudo"
        )


def _join(machine: Machine, engine: Engine, role: str, advertise: str) -> None:
    token = engine.get("/swarm").get("JoinTokens", {}).get(role.capitalize())
    if not token:
        raise Conflict("only an admin of the cluster may add nodes")
    swarm = engine.get("/info")["Swarm"]
    (address,) = (each["Addr"] for each in swarm["RemoteManagers"] if each["NodeID"] == swarm["NodeID"])
    host, port = host_and_port(address)
    port = port or CLUSTER_PORT
    flags = ["--token-file=-", f"--advertise-addr={advertise}"]
    path = exposure.data_paths(engine).get(swarm["NodeID"]) or host
    if path != host and not network.is_public(path) and (reached := machine.probe([path], port)):
        flags.append(f"--data-path-addr={reached[path].source}")
    try:
        warnings = machine.remarks("swarm", "join", *flags, address, told=token)
    except ShoalError as error:
        if network.is_public(host) or machine.probe([host], port):
            raise
        raise ShoalError(
            f"{error}\nThe cluster uses a private network: connect {machine.name} to the network of {host}, "
            f"and open {port}/tcp there. Or move the cluster to public addresses: on one node after the "
            'other, set "advertise-addr" in /etc/shoal/daemon.json, and restart shoald'
        ) from error
    for line in warnings.splitlines():
        eprint(f"{machine.name}: {line}")


def _stand_by(machine: Machine, engine: Engine, known: KnownClusters) -> None:
    """Make a manager ready to answer this client when another is away."""
    _grant(machine)
    if own := machine.survey(brief=True).swarm:
        swarm = engine.get("/info")["Swarm"]  # a manager that has just joined may not know its cluster yet
        if swarm.get("Cluster"):
            known.note(str(machine.destination), {**swarm, "NodeID": own["NodeID"]})


def _tell(machine: Machine, before: Survey, role: str, manager: bool | None) -> None:
    print_line(f"{machine.name}: {'is already' if before.joined else 'joined as'} a {role}")
    if before.joined and manager not in (None, role == "manager"):
        eprint(f"{machine.name}: to change its role, use `shoal node {'promote' if manager else 'demote'}`")
    if before.lacks and not before.joined:
        eprint(f"warning: {machine.name} lacks {', '.join(before.lacks)}: see `shoal doctor` there")
