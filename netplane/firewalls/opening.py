"""Builds the rules that allow Shoal's traffic through iptables chains, as dockerd does.

The rules have their own chains. `SHOAL-FORWARD` accepts containers' outbound traffic, connections to
published ports, and the replies of both; `SHOAL-INPUT` accepts published ports that go to a host process, as
with the PROXY protocol. The jump to each comes last, before any final drop or reject, so that an
administrator's own rules (`ufw route deny …`, those in DOCKER-USER) come first. Shoal's own table
(`netplane.rules.host`), which every packet must pass as well, decides who may reach which container.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from netplane.firewalls.iptables import read_saved
from netplane.firewalls.ruleset import Rule, Table, Verdict

BRIDGES = ("sho+", "shb+")
"""These patterns match all of Shoal's bridges, present and future; see docs/concepts/networking.md."""


@dataclass(frozen=True)
class Opening:
    """An opening is a chain of Shoal's to which the chain `base` jumps."""

    base: str
    name: str
    rules: tuple[str, ...] = ()


_OUT = tuple(f"-i {each} -j ACCEPT" for each in BRIDGES)
_IN = tuple(f"-o {each} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT" for each in BRIDGES)
FORWARD = Opening("FORWARD", "SHOAL-FORWARD", _OUT + _IN)
INPUT = Opening("INPUT", "SHOAL-INPUT")


def redirected(ports: Collection[int]) -> Opening:
    """Return the chain that accepts connections redirected to these host ports, but not direct ones."""
    listed = ",".join(map(str, sorted(ports)))
    rule = f"-p tcp -m conntrack --ctstate DNAT -m multiport --dports {listed} -j ACCEPT"
    return replace(INPUT, rules=(rule,))


def without(table: Table, opening: Opening) -> Table:
    """Return the table as it would be without one of Shoal's chains."""
    chain = table.chains.get(opening.base)
    if chain is None:
        return table
    rules = tuple(each for each in chain.rules if each.target != opening.name)
    chains = {name: each for name, each in table.chains.items() if name != opening.name}
    return replace(table, chains=chains | {opening.base: replace(chain, rules=rules)})


def opened(table: Table, opening: Opening) -> str:
    """Return the input for `iptables-restore --noflush` that creates the chain and its jump, or "" if both
    are in place. The table must be one that iptables made."""
    places = [n for n, each in enumerate(table.chains[opening.base].rules) if each.target == opening.name]
    wanted = _end(without(table, opening), opening.base)
    commands = [f"-A {opening.name} {each}" for each in opening.rules]
    if places == [wanted] and opening.name in table.chains:
        made = read_saved("\n".join(["*filter", *commands]), table.family, table.tool)
        if _meaning(made, opening.name) == _meaning(table, opening.name):
            return ""
    lines = ["*filter", f":{opening.name} - [0:0]", *commands]
    lines += [f"-D {opening.base} -j {opening.name}"] * len(places)
    lines += [f"-I {opening.base} {wanted + 1} -j {opening.name}", "COMMIT", ""]
    return "\n".join(lines)


def closed(table: Table, opening: Opening) -> str:
    """Return the input for `iptables-restore --noflush` that removes the chain; "" if it is absent."""
    if opening.name not in table.chains:
        return ""
    jumps = [each for each in table.chains[opening.base].rules if each.target == opening.name]
    lines = [f"-D {opening.base} -j {opening.name}"] * len(jumps)
    return "\n".join(["*filter", f":{opening.name} - [0:0]", *lines, f"-X {opening.name}", "COMMIT", ""])


def _meaning(table: Table, name: str) -> list[set[tuple[str, frozenset[str]]]]:
    """What a chain's rules look at, in whichever order their conditions are printed."""
    return [
        {(each.what, frozenset(each.values)) for each in rule.conditions} for rule in table.chains[name].rules
    ]


def _end(table: Table, name: str) -> int:
    """The place of the first rule of a chain that nothing passes; after the last, if there is none."""
    rules = table.chains[name].rules
    return next((place for place, each in enumerate(rules) if _ends_all(table, each)), len(rules))


def _ends_all(table: Table, rule: Rule) -> bool:
    if rule.conditions:
        return False
    if rule.verdict in (Verdict.JUMP, Verdict.GOTO):
        target = table.chains.get(rule.target)
        return target is not None and any(_ends_all(table, each) for each in target.rules)
    return rule.verdict in (Verdict.DROP, Verdict.REJECT)
