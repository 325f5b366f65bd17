"""Reads the host's firewall rules, except Shoal's own.

It runs programs and avoids libnftables, which ends the whole process on some rules that it can't print; other
programs' tables may contain such rules.
"""

import json
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from cluster.files import text_or_empty
from netplane.errors import NetworkError
from netplane.firewalls.iptables import read_saved
from netplane.firewalls.ruleset import Table, read_table

_OURS = ("shoal", "shoal_encryption", "shoal_volumes")
_FAMILIES = ("ip", "ip6", "inet")
_HOOKED = re.compile(r'"hook": ?"(input|forward)"')
_SECONDS = 10.0
LEGACY = {"ip": Path("/proc/net/ip_tables_names"), "ip6": Path("/proc/net/ip6_tables_names")}
_COMMANDS = {"ip": "iptables", "ip6": "ip6tables"}


def run(command: Sequence[str], given: str = "", seconds: float = _SECONDS) -> str:
    """Run a program in this network namespace and return its output. Raises NetworkError, also on timeout."""
    try:
        done = subprocess.run(
            command, input=given, capture_output=True, text=True, timeout=seconds, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NetworkError(f"{command[0]}: {error}") from error
    if done.returncode:
        said = done.stderr.strip() or f"exit status {done.returncode}"
        raise NetworkError(f"`{' '.join(command)}`: {said}")
    return done.stdout


def read_rules() -> list[Table]:
    """Return the tables with chains that filter input or forwarded packets. Raises NetworkError."""
    tables = _rules_of_nftables()
    for family, names in LEGACY.items():
        if "filter" in text_or_empty(names).split() and (made := _saved(family, "legacy")) is not None:
            tables.append(made)
    return tables


def _rules_of_nftables() -> list[Table]:
    if shutil.which("nft") is None:  # ufw and Docker need iptables alone
        saved = [each for family in _COMMANDS if (each := _saved(family, "nft")) is not None]
        if not saved:
            raise NetworkError("the program nft is missing; install the package nftables")
        return saved
    tables: list[Table] = []
    for each in json.loads(run(("nft", "-j", "list", "tables")))["nftables"]:
        told = each.get("table")
        if told is None or told["family"] not in _FAMILIES or told["name"] in _OURS:
            continue
        family, name = told["family"], told["name"]
        if name == "filter" and (made := _saved(family, "nft")) is not None:
            tables.append(made)
            continue
        try:
            text = run(("nft", "-j", "list", "table", family, name))
        except NetworkError:  # it went meanwhile, or nft can't print it
            continue
        if _HOOKED.search(text):
            tables.append(read_table(family, name, json.loads(text)["nftables"]))
    return tables


def uplink() -> str:
    """Return the link of the default route; if there is none, a name that matches no link."""
    four = (line.split() for line in text_or_empty("/proc/net/route").splitlines()[1:])
    six = (line.split() for line in text_or_empty("/proc/net/ipv6_route").splitlines())  # none without IPv6
    devices = [row[0] for row in four if row[1] == row[7] == "0" * 8]
    devices += [row[-1] for row in six if row[:2] == ["0" * 32, "00"] and row[-1] != "lo"]
    return devices[0] if devices else "no link"


def _saved(family: str, kind: str) -> Table | None:
    """The table filter as iptables has it; None if it is not iptables' own. Args: kind: nft or legacy."""
    tool = _tool(_COMMANDS[family], kind) if family in _COMMANDS else ""
    if not tool:
        return None
    try:
        text = run((f"{tool}-save", "-t", "filter"))
    except NetworkError:
        return None
    # A table that nft made may have chains that iptables can't have.
    return None if "incompatible" in text else read_saved(text, family, tool)


def _tool(command: str, kind: str) -> str:
    """The program for rules of a kind; "" without one. Plain `iptables` may be of either."""
    if shutil.which(f"{command}-{kind}"):
        return f"{command}-{kind}"
    if not shutil.which(command):
        return ""
    return command if ("nf_tables" in run((command, "--version"))) == (kind == "nft") else ""
