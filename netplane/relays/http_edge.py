"""Turns the cluster's settings for all requests into lines of HAProxy's frontend. It does no I/O.

After these lines `src` is the client's address, and SCHEME says whether it used `http` or `https`, also
behind trusted proxies. `txn.proxied` is set if the request came through one of those, and `txn.trusted` if
that one wrote its headers, too. Each variable costs a request an allocation, so the usual way sets few.
"""

from ipaddress import ip_network

from cluster.objects.ingress import Edge

LOG = "ACCESS_LOG"
"""HAProxy gets the descriptor of the access log's pipe in the environment variable of this name."""
MAX_HOPS = 4
"""So many trusted proxies may stand behind each other."""
UNKNOWN = "0.0.0.0"
"""A client has this address if a trusted proxy names it in a way that can't be read."""
HOST = "req.hdr(host),field(1,:/),lower,rtrim(.)"
"""This sample is a request's host name. A slash ends it, too: what follows would choose another route."""
SCHEME = "req.hdr(x-forwarded-proto)"
"""This sample is the client's scheme, in the header that these lines write."""
_SUBNETS_A_LINE = 50  # HAProxy takes 64 words a line

_OWN_SCHEME = "ssl_fc,iif(https,http)"
_PEER_AS_TEXT = "  tcp-request session set-var(sess.client) src,lower\n"  # once for all its requests
# HAProxy 2.4 keeps what `set-src` gives for the whole connection, so each request begins with the peer again.
# A balancer that took a connection at port 443 and passes plain HTTP on has ended TLS.
_PEER = "  tcp-request session set-var(sess.peer) src\n"
_PROXIED = f"""\
  http-request set-var(txn.scheme) {_OWN_SCHEME}
  http-request set-src var(sess.peer)
  http-request set-var(txn.trusted) bool(true) if trusted_proxy
  http-request set-var(txn.proxied) bool(true) if trusted_proxy || {{ fc_rcvd_proxy }}
  http-request set-var(txn.scheme) str(https) if {{ fc_rcvd_proxy }} {{ dst_port 443 }}
"""
# Traefik writes `ws` and `wss` for WebSockets.
_FORWARDED_SCHEME = """\
  http-request set-var(txn.scheme) str(http) if { var(txn.proto) -i -m str http ws }
  http-request set-var(txn.scheme) str(https) if { var(txn.proto) -i -m str https wss }
"""
# An entry may be `[IPv6]`, `[IPv6]:port` or `IPv4:port`. HAProxy would take any text that begins with an
# IPv4 address for that address.
_BARE = r"""regsub('"^[[](.+)[]](:[0-9]+)?$"','"\1"'),regsub('"^([0-9.]+):[0-9]+$"','"\1"')"""
_ADDRESS = "^([0-9]{1,3}([.][0-9]{1,3}){3}|[0-9a-fA-F]*:[0-9a-fA-F:.]+)$"
# To CGI and its heirs, `X_Real_IP` is the same header as `X-Real-IP`.
_FROM_ANYBODY = "  http-request del-header '^(x[-_]forwarded[-_]|x[-_]real[-_]ip$|forwarded$)' -m reg\n"
_FROM_PROXIES = """\
  acl trusted var(txn.trusted) -m found
  http-request del-header X-Forwarded- -m beg if !trusted
  http-request del-header '^(x-forwarded-(for|proto)$|x_forwarded[-_]|x-forwarded_)' -m reg
  http-request del-header '^(x[-_]real[-_]ip|forwarded)$' -m reg
"""
_FORWARDED = """\
  http-request add-header X-Forwarded-Proto %[{scheme}]
  http-request add-header X-Forwarded-For %[{client}]
  http-request add-header X-Real-IP %[{client}]
  http-request add-header X-Forwarded-Host %[req.hdr(host)]{unless_given}
"""
_UNLESS_GIVEN = " if !{ req.hdr(x-forwarded-host) -m found }"
# JSON takes six bytes for one at worst. With these bounds a line fits a pipe's atomic write of 4096 bytes, so
# it is never cut, or mixed with another process's. The query is left out: it often has secrets.
_FIELDS = {
    "scheme": (SCHEME, 5),
    "method": ("method", 16),
    "host": ("req.fhdr(host)", 128),
    "path": ("path", 320),
    "agent": ("req.fhdr(user-agent)", 140),
}
_FORMAT = (
    '{"time":"%[date,utime(%Y-%m-%dT%H:%M:%SZ)]","client":"CLIENT",'
    + "".join(f'"{name}":"%[var(txn.log_{name}),json]",' for name in _FIELDS)
    + '"status":%ST,"bytes":%B,"ms":%Ta}'
)


def connection_lines(edge: Edge) -> str:
    """Return the lines that stand before all other rules of the frontend."""
    subnets = [str(ip_network(each, strict=False)) for each in edge.trusted_proxies]
    if not subnets:
        return _PEER_AS_TEXT
    lines = [
        f"  acl trusted_proxy src {' '.join(subnets[at : at + _SUBNETS_A_LINE])}\n"
        for at in range(0, len(subnets), _SUBNETS_A_LINE)
    ]
    if edge.proxy_protocol:
        lines.append("  tcp-request connection expect-proxy layer4 if trusted_proxy\n")
    return "".join((*lines, _PEER))


def request_lines(edge: Edge) -> str:
    """Return the lines that stand before the frontend's other rules for requests."""
    if edge.trusted_proxies:
        added = _FORWARDED.format(scheme="var(txn.scheme)", client="src", unless_given=_UNLESS_GIVEN)
        client = _trusting() + _FROM_PROXIES + added
    else:
        client = _FROM_ANYBODY + _FORWARDED.format(
            scheme=_OWN_SCHEME, client="var(sess.client)", unless_given=""
        )
    return client + (_logging(edge) if edge.access_log else "")


def _trusting() -> str:
    """Each proxy appends its peer to X-Forwarded-For. The client is the last one there that is not trusted:
    what stands before it, the client may have written. An entry that is no address, or one more than
    MAX_HOPS, stands for a client that is unknown, and never for the proxy that wrote it.

    X-Forwarded-Proto is read from its end, too, and no further back than the client's entry."""
    lines = [_PROXIED]
    for hop in range(1, MAX_HOPS + 2):
        entry, known = f"var(txn.hop{hop})", f" !{{ src {UNKNOWN} }}" if hop > 1 else ""
        reached = f"{{ {entry} -m found }}" if hop > 1 else "trusted_proxy"
        lines += [
            f"  http-request set-{entry} req.hdr(x-forwarded-for,-{hop}),{_BARE} if trusted_proxy{known}\n",
            f"  http-request set-var(txn.proto) req.hdr(x-forwarded-proto,-{hop}) if {reached}\n",
            f"  http-request set-src ipv4({UNKNOWN}) if {{ {entry} -m found }}\n",
        ]
        if hop <= MAX_HOPS:
            lines.append(f"  http-request set-src {entry} if {{ {entry} -m reg '{_ADDRESS}' }}\n")
    return "".join((*lines, _FORWARDED_SCHEME))


def _logging(edge: Edge) -> str:
    kept = "".join(
        f"  http-request set-var(txn.log_{name}) {sample},bytes(0,{limit})\n"
        for name, (sample, limit) in _FIELDS.items()
    )
    client = "%ci"
    if edge.trusted_proxies:
        client, kept = "%[var(txn.log_client)]", f"{kept}  http-request set-var(txn.log_client) src\n"
    return (
        f'  log "fd@${{{LOG}}}" len 4095 format raw local0\n'
        f"  option dontlognull\n  log-format '{_FORMAT.replace('CLIENT', client)}'\n{kept}"
    )
