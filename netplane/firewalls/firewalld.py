"""Puts Shoal's bridges into a firewalld zone `shoal`, with a policy for outbound traffic.

firewalld filters a packet after every other table, and others can't write to its table, so an accept
elsewhere does not help. Published ports need nothing: firewalld accepts DNATed traffic. Zone and policy are
permanent, like dockerd's zone `docker`, so they survive a restart and `firewall-cmd --reload`. Traffic from
containers to the host itself is subject to firewalld's other rules, like any other. (firewalld.zone(5),
firewalld.policy(5), firewall-cmd(1).)
"""

import re
import socket
import tempfile
from collections.abc import Sequence
from pathlib import Path

from netplane.firewalls.opening import BRIDGES
from netplane.firewalls.reading import run

TABLE = "firewalld"
ZONE, POLICY = "shoal", "shoal-way-out"

_ZONE = f"""<?xml version="1.0" encoding="utf-8"?>
<zone>
  <short>Shoal</short>
  <description>The bridges of Shoal's container networks.</description>
{"".join(f'  <interface name="{each}"/>' + chr(10) for each in BRIDGES)}</zone>
"""
_POLICY = f"""<?xml version="1.0" encoding="utf-8"?>
<policy target="ACCEPT">
  <short>Shoal: the containers' way out</short>
  <description>What Shoal's containers send to other machines.</description>
  <ingress-zone name="{ZONE}"/>
  <egress-zone name="ANY"/>
</policy>
"""
_LISTS = (("--list-all-zones",), ("--list-all-policies",), ("--direct", "--get-all-rules"))
# Whether a zone is used, and which links are in it: a reload keeps that.
_KEPT = re.compile(r" \([a-z, ]+\)$|^  (interfaces|icmp-block-inversion): .*\n", re.MULTILINE)
STARTING_SECONDS = 60.0
"""firewalld loads its rules before it answers commands; on a small machine, long before."""
SAVE = "firewall-cmd --runtime-to-permanent && firewall-cmd --reload"

Parts = dict[str, str]
"""This holds firewalld's listing of zones, policies or direct rules, by name."""


def bridges() -> list[str]:
    """Return the names of Shoal's existing bridges."""
    kinds = tuple(each.rstrip("+") for each in BRIDGES)
    return sorted(name for _, name in socket.if_nameindex() if name.startswith(kinds))


def allow_outbound(stopped: Sequence[str]) -> str:
    """Create the zone and the policy if they are missing. Return the command that the administrator must run
    to activate them, or "" if they are active. Raises NetworkError.

    Args: stopped: bridges whose outbound traffic is blocked; if the zone is active, they are in another.
    """
    current, lasting = ([_parts(_ask(*more, *each)) for each in _LISTS] for more in ((), ("--permanent",)))
    if ZONE not in lasting[0]:
        _make("zone", ZONE, _ZONE)
    if POLICY not in lasting[1]:
        _make("policy", POLICY, _POLICY)
    if ZONE in current[0] and POLICY in current[1]:
        for name in stopped:
            _ask(f"--zone={ZONE}", f"--change-interface={name}")
        return ""
    # A reload forgets what was set for now only, as a port that somebody opened to reach this machine.
    if [_without_ours(each) for each in current] != [_without_ours(each) for each in lasting]:
        return SAVE
    _ask("--reload")
    return ""


def remove() -> None:
    """Delete the zone and the policy, effective at the next reload. Raises NetworkError."""
    if POLICY in _ask("--permanent", "--get-policies").split():
        _ask("--permanent", f"--delete-policy={POLICY}")
    if ZONE in _ask("--permanent", "--get-zones").split():
        _ask("--permanent", f"--delete-zone={ZONE}")


def _make(kind: str, name: str, text: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, f"{name}.xml")
        file.write_text(text)
        _ask("--permanent", f"--new-{kind}-from-file={file}", f"--name={name}")


def _ask(*arguments: str) -> str:
    return run(("firewall-cmd", *arguments), seconds=STARTING_SECONDS)


def _parts(told: str) -> Parts:
    parts = (each.strip().partition("\n") for each in _KEPT.sub("", told).split("\n\n"))
    return {name: rest for name, _, rest in parts if name}


def _without_ours(parts: Parts) -> Parts:
    return {name: rest for name, rest in parts.items() if name not in (ZONE, POLICY)}
