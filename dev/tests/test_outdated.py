"""Tests `.ci/outdated` with fixed reports of cargo."""

import pathlib
import runpy
import subprocess
import unittest
from unittest import mock

script = runpy.run_path(str(pathlib.Path(__file__).parents[2] / ".ci/outdated"))
REPORT = """
   Unchanged alloy-eips v2.5.0 (available: v2.10.0)
   Unchanged libcrux-ml-kem v0.0.11 (available: v0.0.13)
   Unchanged lightning v0.2.7 (available: v0.2.9, requires Rust 1.99)
   Unchanged matchit v0.8.4 (available: v0.8.6)
   Unchanged nostr v0.46.0-rc.1 (available: v0.46.0+build)
   Unchanged redb v4.6.0 (available: v5.0.1)
   Unchanged secp256k1 v0.30.0 (available: v0.33.1)
"""


def faults(newest, read, reason="It breaks."):
    outdated = [("lightning", "0.2.7", newest)] if newest else []
    return "\n".join(script["faults"](outdated, [{"reason": reason, "read": {"lightning": read}}]))


class Outdated(unittest.TestCase):
    def test_only_compatible_versions_of_watched_crates_count(self):
        self.assertEqual([it[0] for it in script["updates"](REPORT)], ["alloy-eips", "lightning", "nostr"])

    def test_a_reason_holds_for_one_version(self):
        self.assertEqual(faults("0.2.9", "0.2.9"), "")
        self.assertIn("is outdated", faults("0.2.10", "0.2.9"))
        self.assertIn("is outdated", faults("0.2.9", "0.2.9", reason=" "))
        self.assertIn("is stale", faults(None, "0.2.9"))

    def test_no_answer_of_the_registry_is_a_failure(self):
        for status, report, message in (101, "", "cannot ask"), (0, REPORT, "offline"), (0, "Updating crates.io index", "cannot read"):
            done = subprocess.CompletedProcess([], status, "", report)
            with mock.patch("subprocess.run", return_value=done), mock.patch("sys.argv", [""]), self.assertRaisesRegex(SystemExit, message):
                script["main"]()
