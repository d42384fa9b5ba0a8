#!/usr/bin/env python3
"""Runs random sequences of requests against anvil and Warpline, and compares all answers.

    run.py ANVIL WARPLINE --seeds 0..10000
    run.py ANVIL WARPLINE --seeds 4711 --verbose

A seed determines the options of the nodes and all steps. Ten seeds share one pair of processes, which
returns to a snapshot between them. The last of the ten moves its state into new processes.
"""

import argparse
import gzip
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from random import Random

import controls
import reads
import sends
from differences import Difference, allow, uses
from nodes import START_TIME, WallClock
from pair import Mismatch, Pair, Setup
from world import STRANGER, Snapshot, World, random_options

SEEDS_PER_PAIR = 10
STEPS_PER_SEQUENCE = 20
STEPS: dict[Callable[[World], None], float] = {
    sends.send: 22,
    sends.send_after_gap: 3,
    sends.send_burst: 1,
    sends.send_large: 1,
    sends.send_faulty: 4,
    sends.send_again: 2,
    sends.replace: 4,
    sends.drop: 2,
    sends.impersonate: 3,
    controls.mine: 8,
    controls.set_mining: 5,
    controls.move_time: 11,
    controls.choose_value: 5,
    controls.edit: 5,
    controls.take_snapshot: 5,
    controls.revert: 4,
    controls.roll_back: 3,
    reads.read: 14,
    reads.read_pending_block: 2,
    reads.use_filter: 6,
}


def take_steps(world: World, count: int) -> None:
    for step in world.random.choices(list(STEPS), list(STEPS.values()), k=count):
        step(world)


class Runner:
    """Runs sequences, and keeps a pair of nodes for the next one."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.pair: Pair | None = None
        self.start: Snapshot | None = None
        self.steps: list[str] = []
        self.answers = 0

    def stop(self) -> None:
        if self.pair:
            self.answers += self.pair.answers
            self.pair.stop()
        self.pair = self.start = None

    def new_world(self, random: Random, options: list[str], files: list[Path]) -> World:
        self.pair = self.pair or Pair(self.setup, options, files)
        self.pair.steps = self.steps
        return World(self.pair, random, not {"--no-mining", "--block-time"} & set(options))

    def run(self, seed: int) -> None:
        options = random_options(Random(seed // SEEDS_PER_PAIR))
        self.steps = ["anvil " + " ".join(options)]
        self.setup.clock.set(START_TIME)
        if seed % SEEDS_PER_PAIR == 0:
            self.stop()
        world = self.new_world(Random(f"steps {seed}"), options, [])
        if self.start is None:
            world.install()
            world.settle()
        self.start = world.snapshot()
        world.returned_to = world.pair.head["hash"]
        take_steps(world, STEPS_PER_SEQUENCE)
        if seed % SEEDS_PER_PAIR == SEEDS_PER_PAIR - 1:
            take_steps(self.reload(world), STEPS_PER_SEQUENCE // 2)
            self.stop()
        else:
            self.clean_up(world, self.start)

    def clean_up(self, world: World, start: Snapshot) -> None:
        """Returns to the state of new nodes."""
        pair = world.pair
        world.change("anvil_dropAllTransactions")
        self.setup.clock.set(START_TIME)
        world.mines_at_once = not {"--no-mining", "--block-time"} & set(pair.options)
        pair.call("evm_setIntervalMining", int(world.option("--block-time", "0")))
        pair.call("evm_setAutomine", world.mines_at_once)
        pair.call("anvil_removeBlockTimestampInterval")
        pair.call("anvil_stopImpersonatingAccount", STRANGER)
        pair.call("anvil_setCoinbase", "0x" + "00" * 20)
        pair.call("anvil_setMinGasPrice", int(world.option("--gas-price", "1875000000")))
        world.revert(start)

    def reload(self, old: World) -> World:
        """Loads each node's dump into a new node of the same or the other kind."""
        random, pair = old.random, old.pair
        dumps = pair.create("anvil_dumpState")
        is_crossed, has_files = old.chance(0.6), old.chance(0.5)
        dumps = (dumps[1], dumps[0]) if is_crossed else dumps
        self.steps.append(f"new nodes load the dumps, crossed: {is_crossed}, as files: {has_files}")
        files = [self.setup.folder / name for name in ("anvil.json", "ours.json") if has_files]
        for file, dump in zip(files, dumps, strict=False):
            file.write_bytes(gzip.decompress(bytes.fromhex(dump[2:])))
        self.stop()
        world = self.new_world(random, pair.options, files)
        if not has_files:
            world.pair.call_with("anvil_loadState", dumps)
        world.pair.settle(world.mines_at_once, has_fee_history=False)
        world.loaded = world.head("number")
        allow(Difference.LOADED_HISTORY)
        world.pair.create("evm_setTime", world.head("timestamp"))
        if world.has_fork("london") and world.loaded == 0:
            fee = hex(controls.base_fee_after(world.pair.head))
            world.pair.correct_anvil(Difference.LOADED_HISTORY, "anvil_setNextBlockBaseFeePerGas", fee)
        world.change("evm_mine")
        return world


def seeds(text: str) -> range:
    first, _, end = text.partition("..")
    return range(int(first), int(end or int(first) + 1))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("anvil", type=Path)
    parser.add_argument("warpline", type=Path)
    parser.add_argument("--seeds", type=seeds, default="0..100", help="N, or FIRST..END without END")
    parser.add_argument("--failures", type=int, default=1, help="stop after this many failures")
    parser.add_argument("--timeout", type=float, default=20, help="seconds for the nodes to agree")
    parser.add_argument("--verbose", action="store_true", help="print the steps of all sequences")
    arguments = parser.parse_args()
    failed, passed = [], 0
    with tempfile.TemporaryDirectory() as name:
        folder, programs = Path(name), (arguments.anvil.resolve(), arguments.warpline.resolve())
        runner = Runner(Setup(*programs, folder, WallClock(folder), arguments.timeout))
        try:
            for seed in arguments.seeds:
                try:
                    runner.run(seed)
                    passed += 1
                    if arguments.verbose:
                        print(f"seed {seed}", *runner.steps, sep="\n  ")
                except (Mismatch, OSError) as error:
                    print(f"seed {seed}", *runner.steps, sep="\n  ")
                    print(f"{error}\nseed {seed} failed: repeat it with --seeds {seed}", flush=True)
                    runner.stop()
                    failed.append(seed)
                    if len(failed) == arguments.failures:
                        break
        finally:
            runner.stop()
    print(", ".join(f"{it.value}: {uses[it]}" for it in Difference))
    print(f"{passed} sequences passed with {runner.answers} equal answers, failed: {failed or 'none'}")
    return 1 if failed or not passed else 0


if __name__ == "__main__":
    sys.exit(main())
