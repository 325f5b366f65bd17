"""Transit is what a host forwards between two links that are not Shoal's. These rules drop it. Pure.

What another program's rule translates passes, as the traffic of libvirt's guests or a VPN's clients does:
that rule says that the host is to route it. Shoal's drop is final, so no other table could let it pass. The
frame leads transit to the chain `transit`, which is empty on a host that is a router.
"""

import re
from collections.abc import Collection, Mapping

DROPPED = "transit_dropped"
"""This counter counts the packets that were not routed."""

_FOREIGN = "iifname != @bridges oifname != @bridges"
FORWARD = f"{_FOREIGN} goto transit"
"""This is the last rule of the chain `forward`."""

_PLAIN_NAME = re.compile(r"[\w.@-]+", re.ASCII)


def chains(family: str) -> str:
    """Return the declarations for the frame of an IP family's table.

    Whether a source is translated is known only after the hook `forward`. So `foreign` notes the addresses of
    a new connection, and `untranslated` drops its first packet: the kernel asks that chain only if no earlier
    one has translated the source (nf_nat_inet_fn). Frames that br_netfilter shows to the rules have no input
    link there. A source that is forged to be masqueraded by Shoal is dropped at once.
    """
    address = {"ip": "ipv4_addr", "ip6": "ipv6_addr"}[family]
    pair, drop = f"{family} saddr . {family} daddr", f"counter name {DROPPED} drop"
    return f"""counter {DROPPED} {{ }}
  set in_transit {{ type {address} . {address}; size 65536; flags dynamic,timeout; timeout 5s; }}
  chain transit {{
  }}
  chain foreign {{
    {family} saddr @masqueraded {drop}
    ct status dnat accept
    ct state new update @in_transit {{ {pair} }} accept
    ct state invalid,untracked meta iifkind "bridge" meta oifkind "bridge" accept
    {drop}
  }}
  chain untranslated {{
    type nat hook postrouting priority 300
    {pair} @in_transit meta iif != 0 {_FOREIGN} ct status & dnat == 0 {drop}
  }}"""


def dropping(table: str, families: Mapping[str, Collection[str] | None]) -> str:
    """Return the commands that drop each family's transit, but for what comes in by its links; None: none."""
    lines = []
    for family, links in families.items():
        chain = f"{family} {table} transit"
        lines.append(f"flush chain {chain}")
        if links is not None:
            named = (link for link in sorted(links) if _PLAIN_NAME.fullmatch(link))
            lines += [f'add rule {chain} iifname "{link}" accept' for link in named]
            lines.append(f"add rule {chain} goto foreign")
        else:
            lines.append(f"flush set {family} {table} in_transit")
    return "".join(f"{line}\n" for line in lines)
