"""Stores local networks (permanently) and sandboxes (until the next boot) on disk."""

import logging
from pathlib import Path

import msgspec

from cluster.objects import TakenPort
from cluster.protocol.codec import UNREADABLE
from cluster.rbac import Teams, patterns_of
from cluster.system.state_files import (
    DamagedFile,
    make_folder,
    move_aside,
    read_or_report,
    read_with_spare,
    write_durably,
    write_with_spare,
)
from netplane.model import LocalNetwork, SandboxRecord

log = logging.getLogger("shoal.netplane")

_encoder = msgspec.json.Encoder(enc_hook=str)  # the hooks are for paths
_networks = msgspec.json.Decoder(list[LocalNetwork])
_sandbox = msgspec.json.Decoder(SandboxRecord, dec_hook=lambda kind, value: kind(value))
_taken_ports = msgspec.json.Decoder(tuple[TakenPort, ...])


class _WithPatterns(msgspec.Struct):
    """Teams are saved so if they have patterns. In a plain list, a `*` is part of a name."""

    teams: list[str]


_teams: msgspec.json.Decoder[frozenset[str] | _WithPatterns] = msgspec.json.Decoder(
    frozenset[str] | _WithPatterns
)


class Storage:
    """The storage keeps files under `state_dir` (survives a power loss) and `run_dir` (does not)."""

    def __init__(self, state_dir: Path, run_dir: Path) -> None:
        self._networks = state_dir / "networks.json"
        self._taken_ports = state_dir / "taken-ports.json"
        self._teams = state_dir / "teams.json"
        self._sandboxes = run_dir / "sandboxes"
        self.namespaces = run_dir / "netns"

    def open(self) -> None:
        """Make the directories."""
        make_folder(self._networks.parent)
        for path in (self._sandboxes, self.namespaces):
            path.mkdir(parents=True, exist_ok=True)
        self.namespaces.chmod(0o755)  # for the resolver, whatever the umask

    def load_networks(self) -> list[LocalNetwork]:
        """Return the local networks as last saved. Raises DamagedFile."""
        advice = (
            f"it lists this node's local networks. Run {move_aside(self._networks)}, start shoald, and "
            "create those networks again. Then `docker restart` their containers, which are cut off until "
            "then. The cluster's networks are not affected"
        )
        return read_with_spare(self._networks, _networks.decode, advice) or []

    def save_networks(self, networks: list[LocalNetwork]) -> None:
        """Save the local networks so that a power loss keeps the old list or the new one."""
        write_with_spare(self._networks, _encoder.encode(networks))

    def load_taken_ports(self) -> tuple[TakenPort, ...]:
        """Return the routing mesh's ports that others used; none if a power loss left no list."""
        return read_or_report(self._taken_ports, _taken_ports.decode, "the ports are detected again") or ()

    def save_taken_ports(self, ports: tuple[TakenPort, ...]) -> None:
        """Save the ports that others use."""
        write_durably(self._taken_ports, _encoder.encode(ports), wait=False)

    def load_teams(self) -> frozenset[str]:
        """Return the teams' stacks as last saved. The next session tells them again if the file is spoilt."""
        try:
            saved = read_with_spare(
                self._teams, _teams.decode, "the teams are unknown until a manager answers"
            )
        except DamagedFile as damage:
            log.error("%s", damage)
            saved = None
        return Teams(saved.teams) if isinstance(saved, _WithPatterns) else saved or frozenset()

    def save_teams(self, stacks: frozenset[str]) -> None:
        """Save the teams' stacks, for the tasks that start before a manager answers."""
        before = self.load_teams()
        if (stacks, patterns_of(stacks)) != (before, patterns_of(before)):
            saved = _WithPatterns(sorted(stacks)) if patterns_of(stacks) else sorted(stacks)
            write_with_spare(self._teams, _encoder.encode(saved))

    def load_sandboxes(self) -> list[SandboxRecord]:
        """Return the saved sandboxes, and delete any record that a crash left half-written."""
        for path in self._sandboxes.glob("*.partial"):
            path.unlink()
        records: list[SandboxRecord] = []
        # Opening the hidden file of 0.5.0's resolver would kill it, before the next one answers.
        for path in sorted(self._sandboxes.glob("[!.]*.json")):
            try:
                records.append(_sandbox.decode(path.read_bytes()))
            except UNREADABLE as error:
                log.warning("%s is damaged (%s): the sandbox is forgotten", path, error)
                path.unlink()
        return records

    def save_sandbox(self, record: SandboxRecord) -> None:
        """Save a sandbox. Not synced: after a power loss there is no sandbox to find."""
        path = self._sandboxes / f"{record.sandbox.id}.json"
        partial = path.with_suffix(".partial")
        partial.write_bytes(_encoder.encode(record))
        partial.replace(path)

    def forget_sandbox(self, sandbox_id: str) -> None:
        """Delete a sandbox's record."""
        (self._sandboxes / f"{sandbox_id}.json").unlink(missing_ok=True)

    def netns(self, sandbox_id: str) -> Path:
        """Return the path at which a sandbox's namespace is mounted."""
        return self.namespaces / sandbox_id
