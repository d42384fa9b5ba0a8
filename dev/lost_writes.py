"""Rebuilds a folder as a power failure can leave it, from the system calls that strace has recorded.

A file keeps what it had at its last fsync, and any part of the rest. A folder keeps the names that it had at some
time since its last fsync.
"""

import os
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

TRACED = "openat,write,writev,sendto,pwrite64,ftruncate,fsync,fdatasync,exit_group,/^(rename|unlink|mkdir)"
# An exit would interrupt the calls of other threads, and strace can then lose them. So the process stops instead.
FREEZE = "--inject=exit_group:error=EPERM:signal=SIGSTOP"
STRACE = ["strace", "--follow-forks", "--successful-only", "-qq", "-y", "-xx", "-s99999999", f"--trace={TRACED}", FREEZE]
SECTOR = 512


class Call(NamedTuple):
    name: str
    arguments: str
    result: int

    def strings(self, pattern: str = r'"([^"]*)"') -> list[bytes]:
        return [bytes.fromhex(it.replace("\\x", "")) for it in re.findall(pattern, self.arguments)]

    def paths(self) -> list[str]:
        """The paths among the arguments. A path after a folder's descriptor is relative to that folder."""
        found = re.findall(r'(?:\d+<([\\x0-9a-f]+)>, )?"([^"]*)"', self.arguments)
        return [os.path.join(*(bytes.fromhex(part.replace("\\x", "")).decode() for part in parts)) for parts in found]

    def path(self) -> str:
        """The first path of a call that names files, or else the file behind the descriptor."""
        if self.name.startswith(("openat", "rename", "unlink", "mkdir")):
            return os.path.normpath(self.paths()[0])
        found = self.strings(r"^\d+<([\\x0-9a-f]+)>")
        return os.path.normpath(found[0].decode()) if found else ""


def calls(trace: Path) -> Iterator[Call]:
    # A signal splits the running call of another thread into two adjacent lines.
    for line in trace.read_text().replace(" <unfinished ...>\n", "").splitlines():
        if match := re.match(r"\d+ +(\w+)\((.*)\) += (\d+)", line):
            yield Call(match[1], match[2], int(match[3]))


def is_complete(trace: Path) -> bool:
    """Whether the process has reached its exit, and all its threads have stopped. The caller must then kill it."""
    stopped = re.findall(r"(?m)^(\d+) +--- stopped by SIGSTOP", trace.read_text())
    return bool(stopped) and set(os.listdir(f"/proc/{stopped[0]}/task")) <= set(stopped)


class File:
    def __init__(self) -> None:
        self.data, self.synced = bytearray(), b""

    def sync(self) -> None:
        self.synced = bytes(self.data)

    def save(self, path: Path, rng: random.Random, kept: float) -> None:
        """Each change after the last sync stays with the probability `kept`."""
        lengths = sorted([len(self.synced), len(self.data)])
        length = len(self.data) if kept == 1 else rng.randint(*lengths) if rng.random() < kept else len(self.synced)
        left = bytearray(self.synced[:length].ljust(length, b"\0"))
        for start in range(0, min(length, len(self.data)), SECTOR):
            if rng.random() < kept:
                sector = self.data[start : min(length, start + SECTOR)]
                left[start : start + len(sector)] = sector
        path.write_bytes(left)


class Folder:
    def __init__(self) -> None:
        self.versions: list[dict[str, File | Folder]] = [{}]

    def change(self) -> dict[str, "File | Folder"]:
        self.versions.append(dict(self.versions[-1]))
        return self.versions[-1]

    def sync(self) -> None:
        del self.versions[:-1]

    def save(self, path: Path, rng: random.Random, kept: float) -> None:
        path.mkdir()
        names = self.versions[-1] if kept == 1 else rng.choice(self.versions) if kept else self.versions[0]
        for name, entry in names.items():
            entry.save(path / name, rng, kept)


class Disk:
    """The contents of `root`, which was empty at first."""

    def __init__(self, root: Path) -> None:
        self.root, self.top = root, Folder()
        # The position of each descriptor; `None` if it appends.
        self.open: dict[int, tuple[File | Folder, int | None]] = {}

    def concerns(self, call: Call) -> bool:
        return Path(call.path()).is_relative_to(self.root) and not call.path().endswith(".sock")

    def folder(self, path: Path) -> Folder:
        found = self.top if path == self.root else self.folder(path.parent).versions[-1][path.name]
        assert isinstance(found, Folder), path
        return found

    def apply(self, call: Call) -> None:
        path = Path(call.path())
        if call.name == "openat":
            if path != self.root and path.name not in self.folder(path.parent).versions[-1]:
                self.folder(path.parent).change()[path.name] = File()
            entry = self.top if path == self.root else self.folder(path.parent).versions[-1][path.name]
            if "O_TRUNC" in call.arguments and isinstance(entry, File):
                entry.data.clear()
            self.open[call.result] = entry, None if "O_APPEND" in call.arguments else 0
        elif call.name.startswith("mkdir"):
            self.folder(path.parent).change()[path.name] = Folder()
        elif call.name.startswith("unlink"):
            del self.folder(path.parent).change()[path.name]
        elif call.name.startswith("rename"):
            names, new = self.folder(path.parent).change(), Path(call.paths()[1])
            (names if new.parent == path.parent else self.folder(new.parent).change())[new.name] = names.pop(path.name)
        else:
            self.use(int(call.arguments.split("<")[0]), call)

    def use(self, descriptor: int, call: Call) -> None:
        file, position = self.open[descriptor]
        if call.name.endswith("sync"):
            return file.sync()
        assert isinstance(file, File)
        number = int(call.arguments.rsplit(" ", 1)[1])
        if call.name == "ftruncate":
            file.data = file.data[:number].ljust(number, b"\0")
            return
        start = number if call.name == "pwrite64" else len(file.data) if position is None else position
        file.data = file.data.ljust(start, b"\0")
        file.data[start : start + call.result] = b"".join(call.strings())[: call.result]
        if call.name != "pwrite64" and position is not None:
            self.open[descriptor] = file, start + call.result
