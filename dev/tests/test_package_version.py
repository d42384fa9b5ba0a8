"""The versions of packages rise with each commit, in the order of dpkg and in that of npm."""

import contextlib
import io
import itertools
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))
from package_version import Version, of_sources

RISING = [Version("0.1.0", 0), *(Version(base, it) for base in ("0.2.0", "0.2.1", "0.10.0") for it in (0, 1, 9, 10))]


class Order(unittest.TestCase):
    def test_dpkg(self) -> None:
        for old, new in itertools.pairwise(RISING):
            subprocess.run(["dpkg", "--compare-versions", old.debian, "lt", new.debian], check=True)

    def test_npm(self) -> None:
        script = "require('module').createRequire(process.argv[1])('semver').sort(process.argv.slice(2)).join(' ')"
        npm, versions = os.path.realpath(shutil.which("npm") or "npm"), [it.npm for it in RISING]
        found = subprocess.check_output(["node", "-p", script, npm, *reversed(versions)], text=True)
        self.assertEqual(found.split(), versions)
        self.assertEqual(versions[1:3], ["0.2.0", "0.2.1-dev.1"])


class Count(unittest.TestCase):
    def setUp(self) -> None:
        self.root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.dict(os.environ, {"PATH": os.environ["PATH"]}, clear=True))
        self.warnings = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        self.git("init")
        for number, version in enumerate(["0.1.0", "0.2.0", "0.2.0", "0.2.0"]):
            (self.root / "Cargo.toml").write_text(f'[workspace.package]\nversion = "{version}"\n# {number}\n')
            self.git("add", ".")
            self.git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-m", "change")

    def git(self, *arguments: str) -> None:
        subprocess.run(["git", *arguments], cwd=self.root, check=True, capture_output=True)

    def test_the_count_starts_at_the_commit_that_sets_the_version(self) -> None:
        for expected in "0.2.0+2", "0.2.0+1", "0.2.0":
            self.assertEqual(of_sources(self.root).debian, expected)
            self.git("checkout", "HEAD~")
        self.assertEqual(self.warnings.getvalue(), "")

    def test_sources_without_history_get_the_lowest_version_and_a_warning(self) -> None:
        self.git("clone", "--depth=2", self.root.as_uri(), "inner")
        self.assertEqual(of_sources(self.root / "inner").debian, "0.2.0")
        shutil.rmtree(self.root / "inner/.git")
        self.assertEqual(of_sources(self.root / "inner").debian, "0.2.0")
        self.assertEqual(self.warnings.getvalue().count("WARPLINE_COMMIT_COUNT"), 2)

    def test_a_given_count_is_obeyed_or_refused(self) -> None:
        os.environ["WARPLINE_COMMIT_COUNT"] = "07"
        self.assertEqual(of_sources(self.root).npm, "0.2.1-dev.7")
        os.environ["WARPLINE_COMMIT_COUNT"] = "-1"
        self.assertRaisesRegex(SystemExit, "must be the number of commits", of_sources, self.root)
