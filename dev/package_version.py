"""The versions of packages. They rise with each commit, because apt installs only a higher version as an upgrade."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple

MANIFEST = "Cargo.toml"


class Version(NamedTuple):
    # The version of the workspace.
    base: str
    # The number of commits after the one that set this version.
    commits: int

    @property
    def debian(self) -> str:
        return f"{self.base}+{self.commits}" if self.commits else self.base

    @property
    def npm(self) -> str:
        """npm ignores all that follows a `+`. So a later commit is a pre-release of the next patch version."""
        start, patch = self.base.rsplit(".", 1)
        return f"{start}.{int(patch) + 1}-dev.{self.commits}" if self.commits else self.base


def of_sources(root: Path) -> Version:
    base = tomllib.loads((root / MANIFEST).read_text("utf-8"))["workspace"]["package"]["version"]
    if not re.fullmatch(r"\d+\.\d+\.\d+", base):
        sys.exit(f"package: the version in {MANIFEST} must be three numbers, but is {base}")
    if given := os.environ.get("WARPLINE_COMMIT_COUNT"):
        if not re.fullmatch(r"[0-9]{1,9}", given):
            sys.exit(f"package: WARPLINE_COMMIT_COUNT must be the number of commits since {base}, but is {given}")
        return Version(base, int(given))
    commits = commits_since(root, base)
    if commits is None:
        print(
            f"package: warning: the sources lack their git history, so the packages get the version {base}. They "
            f"upgrade no other build of {base}. Use a full clone (`git fetch --unshallow`), or set "
            "WARPLINE_COMMIT_COUNT.",
            file=sys.stderr,
        )
    return Version(base, commits or 0)


def commits_since(root: Path, base: str) -> int | None:
    """Returns None without the whole history. Tags play no part, because a clone may lack them."""

    def git(*arguments: str) -> list[str]:
        return subprocess.check_output(["git", *arguments], cwd=root, text=True).split()

    # Sources that lie within another project must not count that project's commits.
    if not (root / ".git").exists() or git("rev-parse", "--is-shallow-repository") != ["false"]:
        return None
    changes = git("log", "--no-show-signature", "--format=%H", f'-G^version = "{re.escape(base)}"', "--", f"*{MANIFEST}")
    return int(git("rev-list", "--count", f"{changes[-1]}..HEAD")[0]) if changes else 0
