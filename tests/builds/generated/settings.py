"""Generates the instructions that change only an image's configuration, and their words."""

from random import Random

VARIABLES = ("A", "B", "C")

_PLAIN = ("one", "a/b.c", "x.y.z", "1", "é", "a=b", "a,b", "#x", "*")
_QUOTED = (
    '"two words"',
    "'$A'",
    '"$A"',
    '""',
    "''",
    r"a\ b",
    r"\$A",
    r'"a\"b"',
    r'"a\nb"',
    r"a\\b",
    '"it\'s"',
    '"${B:-"inside"}"',
    r"'a\b'",
)
_EXPANDED = (
    "$V",
    "${V}",
    "${V}x",
    "${V:-else}",
    "${V-else}",
    "${V:+set}",
    "${V+set}",
    "${V:-$B}",
    "${V#*.}",
    "${V##*.}",
    "${V%.*}",
    "${V%%.*}",
    "${V#?}",
    "${V/./-}",
    "${V//[a.]/_}",
    "${V/o/$C}",
    "${V/*/all}",
    "$V$V",
    "$TARGETARCH",
    "$PATH",
    "$V.$",
    "$1",
)
_COMMANDS = ('["a", "b c"]', "a $A 'b'  c", "[]", '["$A"]', "['a']", '[ "a" ,"\\u00e9" ]', "[a", '[""]')
_OTHERS = {
    "CMD": _COMMANDS,
    "ENTRYPOINT": _COMMANDS,
    "SHELL": ('["/bin/sh", "-ec"]', '["sh", "-c"]'),
    "EXPOSE": (
        "80",
        "53/udp 53/tcp",
        "8000-8002",
        "${PORT:-81}",
        '"82"',
        "83/TCP",
        "8080:84",
        "9/sctp",
        "$UNSET 87",
    ),
    "VOLUME": (
        "/v",
        "/v /w/",
        '["/v", "/a b"]',
        "/srv/data",
        "/v/$A",
        '"/q"',
        "relative",
        '["/v/${B:-b}"]',
        "/tmp",
    ),
    "STOPSIGNAL": ("SIGINT", "9", "term", "${SIGNAL:-SIGHUP}", "SIGRTMIN+3"),
    "HEALTHCHECK": (
        "NONE",
        "CMD a $A",
        '--interval=5s --retries=2 CMD ["a", "b"]',
        "--timeout=1m30s --start-period=1s --start-interval=500ms cmd a",
        '--interval="2s" CMD a',
        "--retries=0 CMD a",
    ),
    "MAINTAINER": ("A <a@example.com>", '"$A"'),
}


def value(random: Random) -> str:
    """Return one word, with quotes, escapes and variables."""
    pieces = (
        random.choice(random.choice((_PLAIN, _QUOTED, _EXPANDED))) for _ in range(random.choice((1, 1, 2)))
    )
    return "".join(pieces).replace("V", random.choice(VARIABLES))


def argument(random: Random) -> str:
    """Return an ARG instruction."""
    names = random.sample((*VARIABLES, *VARIABLES, "TARGETARCH"), random.choice((1, 1, 2)))
    return "ARG " + " ".join(name if random.random() < 0.35 else f"{name}={value(random)}" for name in names)


def setting(random: Random) -> str:
    """Return an instruction that makes no layer."""
    name = random.choice(("ARG", "ARG", "ENV", "ENV", "LABEL", "other", "other"))
    if name == "ARG":
        return argument(random)
    if name == "other":
        name = random.choice(list(_OTHERS))
        return f"{name} {random.choice(_OTHERS[name])}"
    keys = VARIABLES if name == "ENV" else ("a", "b.c", '"d e"', "k$A", "'f'")
    if random.random() < 0.2:
        return f"{name} {random.choice(keys[:2])} {value(random)}  {value(random)}"
    return f"{name} " + " ".join(
        f"{random.choice(keys)}={value(random)}" for _ in range(random.randint(1, 3))
    )
