"""Counts the work of a Warpline node. Needs a C compiler."""

import re
import struct
from dataclasses import replace
from pathlib import Path

from harness.net import Port, fetch
from harness.processes import processor_s, run
from nodes import Program

METRICS = {"Range scans": "warpline_trie_scans_total", "Hashed leaves": "warpline_trie_scanned_leaves_total"}
COLUMNS = ["Processor ms", "File reads", "Reads in flight", *METRICS, "Syncs", "Page faults"]
# The struct of counts.c.
LAYOUT = struct.Struct("4q")
Counts = dict[str, float]


class Counters:
    def __init__(self, program: Program, folder: Path, delay_us: int) -> None:
        self.file, self.port, library = folder / "counts", Port(), folder.resolve() / "counts.so"
        self.file.write_bytes(LAYOUT.pack(delay_us, 0, 0, 0))
        run("cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"))
        self.program = replace(program, setting=f"{program.setting} --metrics 127.0.0.1:{self.port.number}",
                               wrapper=("env", f"LD_PRELOAD={library}", f"COUNTS={self.file}"))

    def read(self, pid: int) -> Counts:
        """The totals since the start of the process. An older build lacks the metrics."""
        _, reads, depths, syncs = LAYOUT.unpack(self.file.read_bytes())
        minor, _, major = map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[7:10])
        counts = {"Processor ms": 1000 * processor_s(pid), "File reads": reads, "depths": depths, "Syncs": syncs, "Page faults": minor + major}
        page = fetch(f"http://127.0.0.1:{self.port.number}/metrics")
        return counts | {column: int(found[1]) for column, name in METRICS.items() if (found := re.search(rf"(?m)^{name} (\d+)", page))}


def cells(blocks: list[tuple[Counts, Counts]]) -> list[str]:
    """The means for a block, from the counts before and after each."""
    means = {name: sum(after[name] - before[name] for before, after in blocks) / len(blocks) for name in blocks[0][0]}
    if means["File reads"]:
        means["Reads in flight"] = means["depths"] / means["File reads"]
    return [f"{means[it]:,.{int(means[it] < 100)}f}" if it in means else "" for it in COLUMNS]
