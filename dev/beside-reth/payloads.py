"""Gives a node the blocks of a chain through the Engine API."""

import sys
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from chains import Chain
from counts import Counters, Counts, cells
from harness.processes import await_idle, processor_s
from nodes import Program, Result, evict, started

# The time between two blocks, in which a node can write the last one.
BLOCK_INTERVAL_S = 0.1
# The time that transactions wait in the mempool.
MEMPOOL_S = 0.5
# No block is measured so soon after the start of a node, which may still be preparing its threads and caches.
SETTLE_S = 2.5
# This many blocks before the first measured one come at the same pace.
PACED = 4
# Warpline's option is the budget of its whole database, and the cache of the state gets this part of it.
CACHE_DIVISOR = 6
RETH_MEMPOOL = "--engine.txpool-prewarming --txpool.max-account-slots 1024 --rpc.txfeecap 0"


@dataclass
class Payloads:
    chain: Chain
    # The indices of the measured blocks, by the title of their row.
    rows: dict[str, list[int]]
    # The size of each node's cache of the state, if it is not the default.
    cache_mib: int | None = None
    # Whether a further row has the processor time of all blocks after the first, with the writes at the node's end.
    has_whole_run: bool = False
    evicts: bool = False
    fills_mempool: bool = False

    def __call__(self, program: Program, folder: Path) -> Result:
        return self.run(program, folder)[0]

    def count(self, program: Program, folder: Path, delay_us: int) -> dict[str, list[str]]:
        """The cells of the table of counts for each row."""
        result, counts = self.run(program, folder, Counters(program, folder, delay_us))
        return {title: [f"{ms:.1f}", *cells([counts[it] for it in indices])] for (title, indices), ms in zip(self.rows.items(), result.ms, strict=False)}

    def options(self, program: Program) -> list[object]:
        options = list[object](RETH_MEMPOOL.split() * (self.fills_mempool and program.is_reth))
        if self.cache_mib:
            options += ["--engine.cross-block-cache-size", self.cache_mib] if program.is_reth else ["--db.cache", CACHE_DIVISOR * self.cache_mib]
        return options

    def run(self, program: Program, folder: Path, counters: Counters | None = None) -> tuple[Result, dict[int, tuple[Counts, Counts]]]:
        self.chain.copy_database(program, folder / "data", folder.parent)
        measured = {index for indices in self.rows.values() for index in indices}
        paced = {index - before for index in measured for before in range(PACED + 1)}
        times = dict[int, float]()
        counts = dict[int, tuple[Counts, Counts]]()
        refused = 0
        with started(counters.program if counters else program, self.chain.rules, folder, *self.options(program)) as node:
            settled = time.monotonic() + SETTLE_S
            for index, payload, choice in self.chain.requests():
                if index in paced and index > self.chain.imported:
                    time.sleep(max(BLOCK_INTERVAL_S, settled - time.monotonic()))
                    if self.fills_mempool:
                        refused += node.offer(payload)
                        time.sleep(MEMPOOL_S)
                if self.chain.imported and index in measured:
                    # On mainnet, a node has twelve seconds for the writes and merges of the blocks before.
                    await_idle(node.pid)
                if self.evicts and index in measured:
                    evict(folder / "data")
                before = counters.read(node.pid) if counters else {}
                times[index] = 1000 * node.accept(payload, choice)
                counts[index] = (before, counters.read(node.pid) if counters else {})
                if index == self.chain.imported:
                    start_s = processor_s(node.pid)
            if refused:
                print(f"warning: the mempool of {program.name} has refused {refused} transactions", file=sys.stderr)
            result = Result([mean(times[index] for index in indices) for indices in self.rows.values()], node.peak_mib())
            if self.has_whole_run:
                await_idle(node.pid)
                result.ms.append(1000 * (node.stop() - start_s) / (len(times) - 1))
            return result, counts
