"""Generates the folders that a build is given, with their ignore files."""

import posixpath
from random import Random

from tests.builds.generated.case import Entry

_FOLDERS = ("src", "src/lib", "src/lib/deep", "conf", "my dir", ".git", "empty")
_NAMES = ("a.txt", "b.txt", "main.go", "x.key", ".env", "run.sh", "two words", "é.md", "[id].js", "README")
_FILE_MODES = ("644", "644", "644", "755", "600", "444", "664", "4755")
_FOLDER_MODES = ("755", "755", "755", "700", "775", "2755", "1777")


def tree(random: Random) -> dict[str, Entry]:
    """Return a few files, folders, links and archives."""
    found: dict[str, Entry] = {}
    folders = [""]
    for folder in _FOLDERS:
        if posixpath.dirname(folder) in folders and random.random() < (0.9 if folder == "src" else 0.45):
            found[folder] = Entry("folder", "", random.choice(_FOLDER_MODES), random.choice((0, 0, 1000)))
            folders += [folder] if folder != "empty" else []
    for folder in folders:
        for name in random.sample(_NAMES, random.randint(1, 2) if folder else 3):
            path = posixpath.join(folder, name)
            found[path] = Entry("file", path, random.choice(_FILE_MODES), random.choice((0, 0, 1000)))
    for number in range(random.choice((0, 0, 1, 2))):
        folder, target = random.choice(folders), random.choice(list(found))
        relative = posixpath.relpath(f"/{target}", f"/{folder}")
        written = random.choice(
            (relative, relative, relative, f"/{target}", f"../../../../{target}", "nowhere")
        )
        found[posixpath.join(folder, f"link{number}")] = Entry("link", written)
    if random.random() < 0.35:
        compression = random.choice(("", "gz", "gz", "bz2", "xz"))
        found[random.choice(("pack.tar", "pack.tgz", "pack"))] = Entry(
            "archive", compression, members=_members(random)
        )
    return found


def _members(random: Random) -> dict[str, Entry]:
    prefix, owner = random.choice(("", "", "./")), random.choice((0, 9))
    optional = {
        "./": Entry("folder", "", "750", owner),
        f"{prefix}pkg/": Entry("folder", "", random.choice(_FOLDER_MODES), owner),
        f"{prefix}pkg/tool": Entry("file", "tool", random.choice(_FILE_MODES), owner),
        f"{prefix}pkg/latest": Entry("link", "tool", "777", owner),
        f"{prefix}implied/below/file": Entry("file", "below", "640", owner),
        f"{prefix}again": Entry("hard", f"{prefix}a.txt", "644", owner),
    }
    chosen = {name: entry for name, entry in optional.items() if random.random() < 0.5}
    return {f"{prefix}a.txt": Entry("file", "packed", "644", owner), **chosen}


def ignore_file(random: Random, paths: list[str]) -> tuple[str, list[str]]:
    """Return the text of an ignore file, and those of the paths that it probably leaves in."""
    if random.random() < 0.25:
        tops = [path for path in paths if "/" not in path and "[" not in path]
        kept = random.sample(tops, min(3, len(tops)))
        lines = [random.choice(("*", "**", "/*")), *(f"!{_spelled(random, path)}" for path in kept)]
        left = [path for path in paths if path.split("/")[0] in kept]
    else:
        lines, left = [], paths
        for path in random.sample(paths, random.randint(1, 3)):
            name = posixpath.basename(path)
            suffix = posixpath.splitext(name)[1] or name
            forms = (
                path,
                path,
                f"**/{name}",
                f"*/{name}",
                f"**/*{suffix}",
                f"*{suffix}",
                f"{path}/**",
                f"{path}/*",
                f"{path[:-1]}?",
            )
            lines.append(_spelled(random, random.choice(forms)))
            left = [each for each in left if not any(part.endswith(suffix) for part in each.split("/"))]
    for _ in range(random.choice((0, 0, 1, 2))):
        path = random.choice(paths)
        lines.append(
            random.choice((f"!{_spelled(random, path)}", f"!**/{posixpath.basename(path)}", f"# {path}", ""))
        )
    return random.choice(("\n", "\n", "\r\n")).join(lines) + random.choice(("\n", "")), left


def _spelled(random: Random, pattern: str) -> str:
    return random.choice(("{}", "{}", "{}", "/{}", "./{}", "{}/", " {} ", "x/../{}")).format(pattern)
