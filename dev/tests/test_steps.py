"""Tests the runner of `.ci/run` and `.ci/release` with small steps."""

import os
import pathlib
import subprocess
import tempfile
import unittest

ROOT = pathlib.Path(__file__).resolve().parents[2]
STEPS = """
set -euo pipefail
source .ci/steps
step_early() { false; echo "went on"; }
step_good() { leave_out "some data"; }
step_piped() { false | cat; }
step_unlisted() { true; }
run_all() { beside run piped; run early good; }
main "$@"
"""


def run(*steps, variables=""):
    with tempfile.TemporaryDirectory() as target:
        environment = {**os.environ, "CARGO_TARGET_DIR": target}
        script = STEPS.replace("main ", f"{variables}\nmain ")
        return subprocess.run(["bash", "-c", script, "run", *steps], cwd=ROOT, env=environment, capture_output=True, text=True)


class Steps(unittest.TestCase):
    def test_all_failed_and_forgotten_steps_are_named(self):
        done = run()
        self.assertEqual((done.returncode, done.stderr), (1, "ci: these steps did not pass: early piped unlisted\n"))
        self.assertNotIn("went on", done.stdout)

    def test_the_last_line_names_what_was_left_out(self):
        done = run("good")
        self.assertEqual(done.returncode, 0)
        self.assertTrue(done.stdout.endswith("did not run: some data\n"))

    def test_unselected_steps_neither_run_nor_fail(self):
        done = run(variables="unselected=(early unlisted) selection_note='not selected: two'")
        self.assertEqual((done.returncode, done.stderr), (1, "ci: these steps did not pass: piped\n"))
        self.assertNotIn("early", done.stdout)
        self.assertTrue(done.stdout.endswith("not selected: two\n"))

    def test_an_unknown_step_runs_nothing(self):
        done = run("good", "other")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
