"""A Git project with ignored files, and the checkouts from which people deploy it."""

import shutil
import subprocess
from enum import StrEnum
from pathlib import Path

import yaml

REMOTE = "https://git.example.org/team/shop.git"


class Checkout(StrEnum):
    COMPLETE = "complete"
    WITHOUT_IGNORED_FILES = "without ignored files"
    SHALLOW = "shallow"
    BEHIND = "behind"
    """It has the first commit, and the ignored files as they were then."""
    MOVED = "moved"


def git(folder: Path, line: str) -> None:
    identity = ("-c", "user.name=me", "-c", "user.email=me@example.org")
    subprocess.run(["git", *identity, *line.split()], cwd=folder, check=True)


class Repository:
    """The laptop has every file. Each checkout's folder is called `shop`, as docker refuses `name:`."""

    def __init__(self, root: Path, image: str, *, requires_ignored_files: bool) -> None:
        """Docker's client stops at a missing env file or secret's file, so some projects have neither."""
        self._root, self.laptop = root, root / "laptop/shop"
        web = {
            "environment": ["URL=pg://${PASSWORD}@db", "MODE=${MODE:-dev}"],
            "volumes": ["./uploads:/uploads"],
        }
        db = {"image": "pg:1", "environment": ["PASSWORD"], "volumes": ["data:/data"]}
        self._compose = {"services": {"web": web, "db": db}, "volumes": {"data": {}}}
        if requires_ignored_files:
            web |= {"env_file": ".env", "secrets": ["key"]}
            self._compose["secrets"] = {"key": {"file": "./key.txt"}}
        (self.laptop / "uploads").mkdir(parents=True)
        self.append(".gitignore", ".env\nkey.txt\nuploads/")
        self.append(".env", "PASSWORD=hush\nMODE=live")
        self.append("key.txt", "a key")
        self.append("uploads/first", "a picture")
        git(self.laptop, "init -q")
        git(self.laptop, f"remote add origin {REMOTE}")
        self.commit(image)
        shutil.copytree(self.laptop, root / "BEHIND/shop")

    def append(self, file: str, line: str) -> None:
        with (self.laptop / file).open("a") as opened:
            print(line, file=opened)

    def commit(self, image: str) -> None:
        self._compose["services"]["web"]["image"] = image
        (self.laptop / "compose.yml").write_text(yaml.safe_dump(self._compose))
        git(self.laptop, "add .")
        git(self.laptop, f"commit -qm {image}")

    def check_out(self, kind: Checkout) -> Path:
        """Return the folder with the Compose file."""
        folder = self._root / kind.name / "shop"
        if kind is Checkout.COMPLETE:
            return self.laptop
        if kind is Checkout.BEHIND:
            return folder
        shutil.rmtree(folder, ignore_errors=True)
        depth = "--depth 1" if kind is Checkout.SHALLOW else ""
        git(self._root, f"clone -q {depth} file://{self.laptop} {folder}")
        git(folder, f"remote set-url origin {REMOTE}")
        if kind is not Checkout.MOVED:
            return folder
        (moved := folder / "apps/shop").mkdir(parents=True)
        git(folder, "mv compose.yml apps/shop")
        git(folder, "commit -qm Move")
        git(folder, f"remote set-url origin {REMOTE.replace('team', 'company')}")
        shutil.copy(self.laptop / ".env", moved)
        return moved
