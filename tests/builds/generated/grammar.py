"""Generates a case from a seed. It tracks which files exist, so that most builds succeed."""

import json
import posixpath
import re
from dataclasses import dataclass, field
from random import Random
from typing import TypeVar

from tests.builds.generated import contexts, settings
from tests.builds.generated.bases import PLAIN, SERVER, TRIGGERS
from tests.builds.generated.case import Case, Entry

T = TypeVar("T")

_PLAIN_PATH = re.compile(r"[\w./]+", re.ASCII)
"""BuildKit garbles other letters in a flag."""
_IN_BASE = (
    "srv",
    "srv/data",
    "srv/data/old",
    "srv/current",
    "srv/current/old",
    "srv/absolute",
    "srv/shared",
    "etc/passwd",
    "home",
)
_OLD_FOLDERS = (
    "/",
    "/tmp/",
    "/srv/data",
    "/srv/current/",
    "/srv/current",
    "/srv/shared/",
    "/home/app/",
    "/bin/",
    ".",
    "./",
    "../",
    "/srv/shared/new/",
    "/srv/current/new/",
)
_OLD_FILES = ("/srv/data/old", "/srv/absolute", "/etc/dangling", "/tmp/file", "/home/app/new/file")
_NUMBERS = ("5", "5:8", "1000:1000", "0:0", "77", "${OWNER:-5}")
_OWNERS = (*_NUMBERS, "app", "app:staff", "root:root", "app:9", "9:staff", "root")
_MODES = (
    "644",
    "755",
    "0600",
    "700",
    "4755",
    "2755",
    "1755",
    "+x",
    "u=rwX,go=rX",
    "go-rwx",
    "g+w,o=",
    "a=r",
    "g=u",
    "${MODE:-640}",
)
"""No octal mode lets others write: in dockerd 28 the daemon's umask cuts those of new folders."""
_COMMANDS = (
    "echo $A-$B-$C > /tmp/{n}",
    "env | grep -v ^SHLVL | sort > /tmp/{n}",
    "{{ id; pwd; umask; }} > /tmp/{n}",
    "mkdir -p /tmp/{n}/in && ln -s in /tmp/{n}/to && touch /tmp/{n}/in/f && ln /tmp/{n}/in/f /tmp/{n}/g",
    "echo new > /srv/data/{n} || true",
    "rm -rf /srv/data && mkdir /srv/data || true",
    "rm -f /srv/data/old /etc/dangling || true",
    "chown -R 9:9 /srv; chmod 711 /srv/data; true",
    "mv /srv/shared /srv/{n} && mkdir /srv/shared || true",
    "touch {n} /etc/{n} /run/{n} || true",
)


def generate(seed: int, *, parents: bool = False) -> Case:
    """Return a seed's case. `parents` allows `COPY --parents`, which needs Dockerfile 1.20."""
    return _Generator(Random(seed), parents).case()


@dataclass
class _Stage:
    name: str
    runs: bool
    """The stage has a shell and users."""
    paths: list[str] = field(default_factory=list)


class _Generator:
    def __init__(self, random: Random, parents: bool) -> None:
        self._random, self._parents = random, parents
        self._files: dict[str, Entry] = {}
        self._flags: list[str] = []
        self._lines: list[str] = []
        self._stages: list[_Stage] = []
        self._count = 0
        self._paths = self._folder("context")

    def case(self) -> Case:
        if self._chance(0.1):
            self._lines.append(self._pick("# a comment", "# check=skip=all", "# escape=\\"))
        self._lines += [settings.argument(self._random) for _ in range(self._pick(0, 0, 1, 2))]
        count = self._pick(1, 1, 1, 2, 2, 3)
        for number in range(count):
            self._stage(last=number == count - 1)
        for name in settings.VARIABLES:
            if self._chance(0.15):
                self._flags.append(
                    f"--build-arg={name}={self._pick('given', '', 'two words', '$A', 'a/b.c')}"
                )
        if self._chance(0.05):
            self._flags.append(
                self._pick(
                    "--label=a=flag",
                    "--build-arg=HTTP_PROXY=proxy",
                    f"--target={self._pick(*self._stages).name}",
                )
            )
        return Case(tuple(self._lines), self._files, tuple(dict.fromkeys(self._flags)))

    def _pick(self, *choices: T) -> T:
        return self._random.choice(choices)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _fresh(self, prefix: str) -> str:
        self._count += 1
        return f"{prefix}{self._count}"

    def _folder(self, name: str) -> list[str]:
        """Add a folder to the case, and return the paths in it that can be copied."""
        entries = contexts.tree(self._random)
        self._files |= {f"{name}/{path}": entry for path, entry in entries.items()}
        paths = [path for path, entry in entries.items() if entry.data != "nowhere"]
        if self._chance(0.4):
            text, paths = contexts.ignore_file(self._random, paths)
            own = name == "context" and self._chance(0.2)
            self._files["Dockerfile.dockerignore" if own else f"{name}/.dockerignore"] = Entry("file", text)
        return paths or ["."]

    def _stage(self, *, last: bool) -> None:
        base = self._pick(PLAIN, PLAIN, f"{PLAIN}:latest", SERVER, TRIGGERS, "scratch")
        stage = _Stage(self._fresh("stage"), base != "scratch", list(_IN_BASE) if base != "scratch" else [])
        if self._stages and self._chance(0.5):
            parent = self._pick(*self._stages)
            base, stage.runs, stage.paths = parent.name, parent.runs, list(parent.paths)
        elif base == PLAIN and self._chance(0.1):
            self._flags.append(
                f"--build-context={self._pick(PLAIN, f'{PLAIN}:latest')}=docker-image://{SERVER}"
            )
        written = self._pick(base, base, base, f"${{BASE:-{base}}}", f"--platform=$BUILDPLATFORM {base}")
        self._lines.append(f"{self._pick('FROM', 'from')} {written} {self._pick('AS', 'as')} {stage.name}")
        for _ in range(self._random.randint(2, 6) if last else self._random.randint(1, 3)):
            line = self._instruction(stage)
            if self._chance(0.06 if last else 0.15):
                line = f"ONBUILD {line}"
            if "<<" not in line and self._chance(0.1):
                line = line.replace(" ", self._pick(" \\\n  ", "\t", " \\ \n# between\n "), 1)
            self._lines.append(line)
        if not last:
            place = self._fresh("out")
            self._lines.append(f"COPY {self._pick('', '--chown=7:9 ')}. /{place}/")
            stage.paths += [place, *(f"{place}/{path}" for path in self._paths)]
        self._stages.append(stage)

    def _instruction(self, stage: _Stage) -> str:
        kind = self._random.random()
        if kind < 0.45:
            return self._copy(stage)
        if kind < 0.5:
            return self._heredoc(stage)
        if kind < 0.62 and stage.runs:
            return self._run()
        if kind < 0.7:
            new = self._fresh("work")
            old = ("/srv/current", f"/srv/shared/{new}", f"/home/app/{new}", "/tmp") if stage.runs else ()
            return "WORKDIR " + self._pick(
                f"/{new}", f"{new}/in/", "..", "/", f'"/{new} x"', f"/{new}/$A", f"//{new}/./x", *old
            )
        if kind < 0.74 and stage.runs:
            return f"USER {self._pick(*_OWNERS)}"
        return settings.setting(self._random)

    def _origin(self) -> tuple[str, list[str]]:
        """Choose what `from` names, and return it with its paths. The empty name stands for the context."""
        if self._stages and self._chance(0.6):
            number = self._random.randrange(len(self._stages))
            stage = self._stages[number]
            return self._pick(stage.name, stage.name, stage.name.upper(), str(number)), stage.paths
        if self._chance(0.08):
            name = self._fresh("extra")
            self._flags.append(f"--build-context={name}={name}")
            return name, self._folder(name)
        if self._chance(0.08):
            return SERVER, list(_IN_BASE)
        return "", [*self._paths, ".", *(path for path in self._paths if path.startswith("pack"))]

    def _source(self, paths: list[str]) -> tuple[str, bool]:
        """Spell one of the paths as a source, and return whether it may match several."""
        path = self._pick(*paths).replace("[", "[[]")
        above, name = posixpath.split(path)
        if (
            path in (".", "srv", "home", "etc/passwd")
            or (path.startswith("out") and not above)
            or self._chance(0.65)
        ):
            return self._pick("{}", "{}", "{}", "./{}", "/{}", "../{}", "x/../{}", "{}/").format(path), False
        names = (
            "*",
            f"{name[0]}*".replace("[*", "*"),
            f"*{name[-2:]}",
            f"{name[:-1]}?",
            "[a-m]*",
            "[^a]*.*",
            "**",
            "none*",
        )
        if above and self._chance(0.3):
            above = self._pick(f"{above[:-1]}?", f"{above[:2]}*/{above.partition('/')[2]}".rstrip("/"))
        return posixpath.join(above, self._pick(*names)), True

    def _copy_flags(self, stage: _Stage) -> list[str]:
        flags = []
        if linked := self._chance(0.15):
            flags.append(self._pick("--link", "--link", "--link=true", "--link=false"))
        if self._chance(0.3):
            flags.append(
                f"--chown={self._pick(*(_OWNERS if stage.runs and not linked else (*_NUMBERS, 'root:root')))}"
            )
        if self._chance(0.25):
            flags.append(f"--chmod={self._pick(*_MODES)}")
        return flags

    def _copy(self, stage: _Stage) -> str:
        origin, paths = self._origin()
        name = "COPY" if origin else self._pick("COPY", "COPY", "ADD")
        flags = [*self._copy_flags(stage), *([f"--from={origin}"] if origin else [])]
        chosen = [self._source(paths) for _ in range(self._pick(1, 1, 1, 2, 3))]
        sources = [source for source, _ in chosen]
        folders = {posixpath.dirname(f"/{path}") for path in paths}
        # Shoal refuses an --exclude that matches a source itself, which would hide the rest of the case.
        excludes = all(
            posixpath.normpath(f"/{each.lstrip('/')}") in folders for each in sources
        ) or self._chance(0.1)
        for _ in range(self._pick(0, 0, 1, 2) if excludes else 0):
            flags.append(
                "--exclude="
                + self._pick(
                    "*.txt",
                    "**/*.txt",
                    "lib",
                    "src/lib",
                    "*/lib",
                    ".*",
                    "src",
                    "!src/*.go",
                    "!**/a.txt",
                    "/conf",
                    "conf/",
                    "**/deep",
                    "*",
                )
            )
        if self._chance(0.12) and self._parents and name == "COPY":
            flags.append("--parents")
            sources = [source.replace("/", "/./", self._pick(0, 1)) for source in sources]
        new = self._fresh("to")
        places = [
            f"/{new}/",
            f"{new}/",
            f"/{new}/in/.",
            f"/{new} x/",
            f"/{new}/${{A:-a}}/",
            f"/{new}/../{new}/",
        ]
        places += self._random.sample(_OLD_FOLDERS, 4) if stage.runs else [".", "/"]
        if (len(chosen) == 1 and not chosen[0][1]) or self._chance(0.15):
            places += [
                f"/{new}",
                f"/{new}/name",
                new,
                *(self._random.sample(_OLD_FILES, 1) if stage.runs else ()),
            ]
        words = [*sources, self._pick(*places)]
        if any(" " in word for word in words) or self._chance(0.15):
            text = json.dumps(words, ensure_ascii=self._chance(0.5))
        else:
            text = " ".join(
                self._pick(*["{}"] * 6, '"{}"', "'{}'", "${{UNSET:-{}}}").format(word)
                if "$" not in word
                else word
                for word in words
            )
        return " ".join((name, *flags, text))

    def _heredoc(self, stage: _Stage) -> str:
        mark, new = (
            self._pick("<<END", "<<END", "<<-END", '<<"END"', "<<'END'", "<<-'END'"),
            self._fresh("text"),
        )
        if stage.runs and self._chance(0.35):
            script = f"\techo \"$A\" '$B' > /tmp/{new}\n"
            return "RUN " + self._pick(
                f"{mark}\n{script}END",
                f"{mark}\n#!/bin/sh\n{script}END",
                f"cat {mark} > /tmp/{new}\n\t$A \\$B\nEND",
                f"sh {mark}\n{script}END",
            )
        body = "".join(
            self._pick("", "\t", "  ", "# ") + settings.value(self._random) + "\n"
            for _ in range(self._pick(0, 1, 2))
        )
        flags = " ".join((self._pick("COPY", "COPY", "ADD"), *self._copy_flags(stage)))
        if self._chance(0.2):
            return f"{flags} {mark} <<two.txt /{new}/\n{body}END\nsecond\ntwo.txt"
        return f"{flags} {mark} {self._pick(f'/{new}', f'/{new}/', f'{new}/name')}\n{body}END"

    def _run(self) -> str:
        new = self._fresh("ran")
        if self._chance(0.5):
            command = self._pick(*_COMMANDS).format(n=new)
            return "RUN " + self._pick(
                command, command, json.dumps(["sh", "-c", command]), f"--network=none {command}"
            )
        target = self._pick(
            f"/{new}", f"/{new}/in", new, f"/tmp/{new}.d", "/srv/shared", f"/srv/current/{new}"
        )
        listing = f"find {target} | sort | while read f; do stat -c '%n %a %u:%g %F' \"$f\"; done"
        match self._pick("bind", "bind", "bind", "cache", "tmpfs", "secret"):
            case "bind":
                origin, paths = self._origin()
                options = [self._pick("type=bind", "ro", "rw")]
                if origin.isdecimal():
                    origin = self._stages[int(origin)].name
                options += [f"from={origin}"] if origin else []
                source = self._pick(*[path for path in paths if _PLAIN_PATH.fullmatch(path)] or ["."])
                options += [f"{self._pick('source', 'src')}={source}"]
                target = target.replace("/srv/shared", f"/{new}")
                listing = listing.replace("/srv/shared", f"/{new}")
            case "cache":
                options = [
                    "type=cache",
                    f"id={self._random.getrandbits(40):x}",
                    *self._random.sample(("uid=5", "gid=8", "mode=0750", "sharing=locked", "ro"), 2),
                ]
            case "tmpfs":
                options = ["type=tmpfs", *self._pick((), ("size=1m",))]
            case _:
                self._flags.append("--secret=id=token,env=TOKEN")
                options = [
                    "type=secret",
                    f"id={self._pick('token', 'token', 'absent')}",
                    *self._random.sample(("uid=5", "gid=8", "mode=0444", "env=SEEN"), 2),
                ]
                target = target.replace("/srv/shared", "/run/secrets/token")
                listing = f"stat -c '%a %u:%g' {target}; cat {target}; echo $SEEN"
        options.append(f"{self._pick('target', 'dst')}={target}")
        return f"RUN --mount={','.join(options)} ({listing}) > /tmp/{new} 2>&1; true"
