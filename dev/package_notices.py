"""Collects the licence notices of the crates in the program, and of the C libraries that those crates bundle."""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

NOTICE = re.compile(r"(.*[-_.])?((un)?licen[cs]e|copying|copyright|notice)([-_.].*)?", re.IGNORECASE)
CODE = {".rs", ".c", ".h", ".py", ".sh", ".yml", ".yaml", ".toml", ".json", ".der", ".pem"}
INTRODUCTION = """Third-party notices

The program contains Rust's standard library (MIT OR Apache-2.0), and the crates below without changes.
crates.io has the source of each crate. The crates' licence files follow the list, and equal files stand once.
"""


def crates(root: Path) -> list[dict[str, Any]]:
    """The outside crates in the full program for this system."""

    def output(*command: str) -> str:
        return subprocess.check_output(command, cwd=root, encoding="utf-8")

    options = ("--quiet", "--locked", "--color=never", "--features=warpline/full")
    tree = output("cargo", "tree", *options, "--package=warpline", "--edges=normal", "--prefix=none")
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc", "--print=host-tuple").strip()
    known = json.loads(output("cargo", "metadata", *options, "--format-version=1", f"--filter-platform={host}"))
    return [it for it in known["packages"] if it["source"] and (it["name"], f"v{it['version']}") in used]


def notices(root: Path) -> str:
    lines = [INTRODUCTION]
    texts: dict[str, list[str]] = {}
    for crate in crates(root):
        name, folder = f"{crate['name']} {crate['version']}", Path(crate["manifest_path"]).parent
        lines.append(f"{name}: {crate['license'] or crate['license_file']}")
        # Some crates have no licence file. Their manifest then is the only notice.
        lines += [f"    {it}" for it in (", ".join(crate["authors"]), crate["repository"]) if it]
        files = {it for it in folder.rglob("*") if NOTICE.fullmatch(it.name) or it.parent.name.lower() == "licenses"}
        if crate["license_file"]:
            files.add(folder / crate["license_file"])
        for file in sorted(it for it in files if it.is_file() and it.suffix not in CODE):
            text = file.read_text("utf-8", errors="replace").strip()
            texts.setdefault(text, []).append(f"{name}: {file.relative_to(folder).as_posix()}")
    for text, sources in texts.items():
        lines += ["", "=" * 80, *sources, "", text]
    return "\n".join(lines) + "\n"
