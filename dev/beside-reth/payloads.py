"""Gives a node the blocks of a chain through the Engine API."""

import sys
import time
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from chains import Chain
from counts import Counters, Counts, cells
from nodes import Program, Result, evict, started

# The time between two blocks, in which a node can write the last one.
BLOCK_INTERVAL_S = 0.1
# The time that transactions wait in the mempool.
MEMPOOL_S = 0.5
# No block is measured so soon after the start of a node, which may still be preparing its threads and caches.
SETTLE_S = 2.5
# This many blocks before the first measured one come at the same pace.
PACED = 4
# Each node gets 64 MiB to cache the state. Warpline's option is the budget of its whole database, of which that is a sixth.
SMALL_CACHE, RETH_SMALL_CACHE = "--db.cache 384", "--engine.cross-block-cache-size 64"
RETH_MEMPOOL = "--engine.txpool-prewarming --engine.sender-recovery-cache --txpool.max-account-slots 1024 --rpc.txfeecap 0"


@dataclass
class Payloads:
    chain: Chain
    # The indices of the measured blocks, by the title of their row.
    rows: dict[str, list[int]]
    has_small_cache: bool = False
    evicts: bool = False
    fills_mempool: bool = False

    def __call__(self, program: Program, folder: Path) -> Result:
        return self.run(program, folder)[0]

    def count(self, program: Program, folder: Path, delay_us: int) -> dict[str, list[str]]:
        """The cells of the table of counts for each row."""
        result, counts = self.run(program, folder, Counters(program, folder, delay_us))
        return {title: [f"{ms:.1f}", *cells([counts[it] for it in indices])] for (title, indices), ms in zip(self.rows.items(), result.ms, strict=True)}

    def run(self, program: Program, folder: Path, counters: Counters | None = None) -> tuple[Result, list[tuple[Counts, Counts]]]:
        options = (RETH_SMALL_CACHE if program.is_reth else SMALL_CACHE).split() * self.has_small_cache
        options += RETH_MEMPOOL.split() * (self.fills_mempool and program.is_reth)
        self.chain.copy_database(program, folder / "data", folder.parent)
        times, counts, refused, first = [], [], 0, min(it[0] for it in self.rows.values())
        with started(counters.program if counters else program, self.chain.genesis, folder, *options) as node:
            settled = time.monotonic() + SETTLE_S
            for index, (payload, choice) in enumerate(self.chain.requests()):
                if self.evicts:
                    evict(folder / "data")
                if index >= first - PACED and index > 0:
                    time.sleep(max(BLOCK_INTERVAL_S, settled - time.monotonic()))
                    if self.fills_mempool:
                        refused += node.offer(payload)
                        time.sleep(MEMPOOL_S)
                before = counters.read(node.pid) if counters else {}
                times.append(1000 * node.accept(payload, choice))
                counts.append((before, counters.read(node.pid) if counters else {}))
            if refused:
                print(f"warning: the mempool of {program.name} has refused {refused} transactions", file=sys.stderr)
            return Result([mean(times[it] for it in indices) for indices in self.rows.values()], node.peak_mib()), counts
