"""Tests the verdict of `dev/compare-builds` with fixed numbers."""

import contextlib
import io
import itertools
import json
import pathlib
import random
import runpy
import sys
import types
import unittest
from unittest import mock

DEV = pathlib.Path(__file__).parents[1]
sys.path.insert(0, str(DEV))
script = types.SimpleNamespace(**runpy.run_path(str(DEV / "compare-builds")))
# The machine's speed drifts by far more than the builds differ.
OLD = [script.Run(2 * it, it) for it in range(100, 250, 10)]


def losses(parallel, sequential=1, other_rows=9):
    new = [script.Run(it.sequential_ms * sequential, it.parallel_ms * factor) for it, factor in zip(OLD, parallel, strict=True)]
    return script.judge({"a": (new, OLD)} | {str(it): (OLD, OLD) for it in range(other_rows)})[1]


def compare(*arguments, noise=(1,)):
    """Each program's name is its time. Returns the exit status."""
    factors = itertools.cycle(noise)

    def answer(program, *_, **__):
        time_ms = int(program) * next(factors)
        return json.dumps({"rows": [{"sequential_ms": 9, "revm_ms": 10, "parallel_ms": time_ms, "txs": 1, "core_share": 1}]})

    stand_ins = {"run": answer, "random": random.Random(1)}
    with mock.patch.dict(script.main.__globals__, stand_ins), mock.patch("sys.argv", ["", *arguments, "--workloads", "mixed"]):
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            return script.main()


class Verdict(unittest.TestCase):
    def test_the_probabilities_are_exact(self):
        self.assertEqual(script.chance([1.5] * 15), 2**-15)
        # The sets of ranks up to this sum are {}, {1}, {2}, {3} and {1, 2}.
        self.assertEqual(script.chance([1.1, 1.2, 0.7, 2, 3]), 5 / 32)

    def test_a_steady_loss_fails_despite_drift(self):
        self.assertEqual(losses([1.1] * 13 + [0.99] * 2), ["a (parallel ms)", "a (speed-up)"])
        self.assertEqual(losses([1] * 15, sequential=1.05), ["a (sequential ms)"])

    def test_gains_outliers_and_tiny_losses_pass(self):
        for factors in [0.8] * 15, [1] * 12 + [9] * 3, [1.01] * 15:
            self.assertEqual(losses(factors), [])

    def test_more_rows_need_more_evidence(self):
        factors = [1.1] * 11 + [0.99] * 4
        self.assertTrue(losses(factors, other_rows=0))
        self.assertFalse(losses(factors))

    def test_equal_builds_pass_on_a_noisy_machine(self):
        noise = random.Random(1).lognormvariate
        results = {str(row): [[script.Run(noise(5, 0.3), noise(5, 0.3)) for _ in OLD] for _ in range(2)] for row in range(100)}
        self.assertEqual(script.judge(results)[1], [])

    def test_periodic_noise_hits_both_builds(self):
        for pattern in [2, 1], [1, 2], [2, 1, 1, 2], [1, 2, 2, 1]:
            self.assertEqual(compare("5", "5", noise=pattern), 0)

    def test_the_exit_status_tells_a_loss_from_too_few_runs(self):
        self.assertEqual([compare("5", "6"), compare("6", "5", "--runs", "9"), compare("6", "5", "--runs", "8")], [0, 1, 2])
