"""Runs `warpline node`, `warpline dev` or anvil on a port of its own choice."""

import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Self

from .net import Rpc
from .waiting import wait_for

# The first account of a development node.
FUNDED = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
CHAIN_ID = 31337


def write_genesis(path: Path, gas_limit: int, accounts: int = 0) -> None:
    config = {"chainId": CHAIN_ID, "terminalTotalDifficulty": 0, "shanghaiTime": 0, "cancunTime": 0, "equalTimestamps": True}
    alloc = {f"0x{2**99 + index:040x}": {"balance": "0x1"} for index in range(accounts)}
    alloc[FUNDED] = {"balance": hex(10**30)}
    path.write_text(json.dumps({"config": config, "gasLimit": hex(gas_limit), "alloc": alloc}))


def contents(file: IO[bytes]) -> str:
    """Reads without moving the offset, which the writing process shares."""
    return os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0).decode(errors="replace")


class Node(Rpc):
    """A process that prints its address, and one connection to it. The end of a `with` block kills its process group.

    With `may_fail`, the process may end instead, and `address` is then empty.
    """

    def __init__(self, *command: str | Path, executable: str | None = None, may_fail: bool = False) -> None:
        self.errors, address = tempfile.TemporaryFile(), re.compile(r"(127\.0\.0\.1:\d+)\D")
        with tempfile.TemporaryFile() as output:
            self.process = subprocess.Popen(command, executable=executable, stdout=output, stderr=self.errors, process_group=0)
            try:
                wait_for("the node's start", lambda: self.process.poll() is not None or address.search(contents(output)), 0.005, 600)
            except BaseException:
                self.stop(signal.SIGKILL)
                raise
            found = address.search(contents(output))
        assert found or may_fail, f"{command} does not start: {self.log()}"
        super().__init__(f"http://{found[1]}" if found else "", keep_alive=True, timeout_s=300)

    @classmethod
    def on(cls, program: Sequence[str], data: Path, *options: str | Path, may_fail: bool = False) -> Self:
        return cls(*program, "node", "--datadir", data, "--http", "--http.port", "0", *options, may_fail=may_fail)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(signal.SIGKILL)

    def stop(self, how: int = signal.SIGTERM) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, how)
        self.process.wait()

    def log(self) -> str:
        return contents(self.errors)

    def head(self) -> int:
        return int(self.call("eth_blockNumber"), 16)

    def await_block(self, number: int, interval_s: float = 0.01, timeout_s: float = 3600) -> None:
        wait_for(f"block {number}", lambda: self.head() >= number, interval_s, timeout_s)
