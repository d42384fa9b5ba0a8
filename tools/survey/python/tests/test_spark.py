"""Compares surveys on Spark with a single process.

Needs Java, pyspark, and the path of `warpline` in the environment variable WARPLINE.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

for variable in ["PYSPARK_PYTHON", "PYSPARK_DRIVER_PYTHON"]:
    os.environ[variable] = sys.executable
os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")

from inputs import BINARY, exact_files, one_process, pack, wrong_block
from pyspark.sql import SparkSession

from warpline_survey import plan
from warpline_survey import spark as on_spark

BLOCKS = sorted((Path(__file__).parents[4] / "tools/replay-command/blocks").glob("*.capture"))


class Spark(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        master = os.environ.get("SPARK_MASTER", "local[2]")
        cls.spark = SparkSession.builder.master(master).config("spark.ui.enabled", "false").getOrCreate()
        cls.expected = tempfile.TemporaryDirectory()
        cls.files = one_process(BLOCKS, cls.expected.name)

    @classmethod
    def tearDownClass(cls):
        cls.spark.stop()
        cls.expected.cleanup()

    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        self.blocks, self.out = self.folder / "blocks", self.folder / "answers"
        self.blocks.mkdir()
        for file in BLOCKS:
            shutil.copy(file, self.blocks)

    def survey(self, ask="parallel", inputs=None, binary=BINARY):
        question = on_spark.Question(ask, binary=str(binary))
        return on_spark.survey(self.spark, [str(inputs or self.blocks)], question, str(self.out))

    def program(self, name, script):
        """A program with this shell script."""
        program = self.folder / name
        program.write_text(f"#!/bin/sh\n{script}")
        program.chmod(0o755)
        return program

    def deadly(self, capture):
        """A `warpline` that dies if it gets this capture."""
        checksum = capture.read_bytes()[35:67].hex()
        return self.program("deadly", f"""
            input=$(mktemp) && cat > $input
            if od -An -v -tx1 $input | tr -d ' \\n' | grep -q {checksum}; then rm $input; kill -9 $$; fi
            {BINARY} "$@" < $input
            code=$?; rm $input; exit $code""")

    def test_the_files_are_those_of_one_process(self):
        self.assertEqual(self.survey(), [])
        self.assertEqual(exact_files(self.out), self.files)

    def test_an_index_gives_the_same_files(self):
        packed = self.folder / "packed"
        pack(BLOCKS, self.expected.name, packed)
        self.assertEqual(self.survey(inputs=packed), [])
        self.assertEqual(exact_files(self.out), self.files)

    def test_tasks_contain_whole_ranges_and_the_longest_come_first(self):
        for number in [8038001, 8038002, 8039000]:
            shutil.copy(BLOCKS[0], self.blocks / f"{number}.capture")
        self.addCleanup(setattr, plan, "TASK_SECONDS", plan.TASK_SECONDS)
        plan.TASK_SECONDS = 0
        tasks = plan.plan([str(self.blocks)], {"5283152"}, 1000)
        sizes = [sum(size for _, _, _, size in captures) for _, captures in tasks]
        self.assertEqual(sizes, sorted(sizes, reverse=True))
        self.assertEqual(len(tasks), 10)
        self.assertIn(([8038000], 3), [(firsts, len(captures)) for firsts, captures in tasks])
        plan.TASK_SECONDS = 1000
        self.assertEqual(len(plan.plan([str(self.blocks)], set(), 1000)), 1)

    def test_a_second_survey_examines_only_new_blocks(self):
        known, new = self.blocks / BLOCKS[0].name, self.folder / "new"
        known.rename(new)
        wrong_block(self.blocks)
        differs = ["differs 8038680: gas used: expected 1, found 0"]
        self.assertEqual(self.survey(), differs)
        for file in ["index.csv", "blocks-0001.capture"]:
            (self.blocks / file).unlink()
        new.rename(known)
        # The other blocks are not read again.
        for file in BLOCKS[1:]:
            (self.blocks / file.name).write_bytes(b"")
        self.assertEqual(self.survey(), differs)
        self.assertEqual(exact_files(self.out), one_process([*BLOCKS, self.wrong()], self.folder / "one"))

    def test_the_files_of_a_sample_are_continued(self):
        one = self.folder / "one"
        command = [BINARY, "survey", self.blocks, "--ask", "parallel", "-o"]
        subprocess.run([*command, self.out, "--sample", "4"], check=True, stdout=subprocess.DEVNULL)
        shutil.copytree(self.out, one)
        self.assertEqual(self.survey(), [])
        subprocess.run([*command, one], check=True, stdout=subprocess.DEVNULL)
        self.assertEqual(exact_files(self.out), exact_files(one))
        tables = sorted(Path(name).parent.name for name in exact_files(one))
        self.assertEqual(tables, ["conflicts", "replay", "without_repairs"])

    def wrong(self):
        folder = self.folder / "wrong"
        folder.mkdir()
        wrong_block(folder)
        return folder

    def test_another_question_and_another_program_are_refused(self):
        self.survey(ask="agree")
        with self.assertRaisesRegex(ValueError, "answers has the answers to --ask agree: choose another folder"):
            self.survey()
        with self.assertRaisesRegex(ValueError, "invalid value 'nonsense'"):
            self.survey(ask="nonsense")
        # The checksum covers the whole file.
        patched = self.folder / "patched"
        patched.write_bytes(Path(BINARY).read_bytes() + b"\0")
        patched.chmod(0o755)
        with self.assertRaisesRegex(ValueError, "answers has the answers of another build"):
            self.survey(ask="agree", binary=patched)

    def test_damaged_captures_cost_no_other(self):
        packed = self.folder / "packed"
        pack(BLOCKS, self.expected.name, packed, files=1)
        file = packed / "0.capture"
        content = bytearray(file.read_bytes())
        # The length of the second capture, which hides the others, and the end of the file.
        content[len(BLOCKS[0].read_bytes()) + 30] ^= 1
        file.write_bytes(content[:-1])
        problems = self.survey(inputs=packed)
        self.assertEqual(len(problems), 2, problems)
        self.assertTrue(all(problem.startswith(f"unusable input {file}#") for problem in problems), problems)
        self.assertEqual(exact_files(self.out), one_process([BLOCKS[0], *BLOCKS[2:-1]], self.folder / "one"))
        # The next survey repeats the damaged blocks, and only them.
        pack(BLOCKS, self.expected.name, self.folder / "repaired")
        self.assertEqual(self.survey(inputs=self.folder / "repaired"), [])
        self.assertEqual(exact_files(self.out), self.files)

    def test_a_block_that_kills_the_process_costs_no_other(self):
        wrong_block(self.blocks)
        problems = self.survey(binary=self.deadly(BLOCKS[4]))
        died = f"unusable input {self.blocks / BLOCKS[4].name}#0: the process died with status -9"
        self.assertEqual(problems, ["differs 8038680: gas used: expected 1, found 0", died])
        others = [*BLOCKS[:4], *BLOCKS[5:], self.wrong()]
        self.assertEqual(exact_files(self.out), one_process(others, self.folder / "one"))

    def test_a_machine_without_space_is_no_fault_of_a_block(self):
        full = self.program("full", f"""
            case "$2" in -) echo 'error: no space left'; exit 2 ;; esac
            exec {BINARY} "$@" """)
        with self.assertRaisesRegex(Exception, "no space left"):
            self.survey(binary=full)


if __name__ == "__main__":
    unittest.main()
