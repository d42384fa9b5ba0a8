"""Runs `warpline node` on the loopback interface, for the scripts that try its storage."""

import http.client
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

# The first account of a development node.
FUNDED = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
CHAIN_ID = 31337
Question = tuple[str, list[Any]]


def write_genesis(path: Path, gas_limit: int, accounts: int = 0) -> None:
    config = {"chainId": CHAIN_ID, "terminalTotalDifficulty": 0, "shanghaiTime": 0, "cancunTime": 0, "equalTimestamps": True}
    alloc = {f"0x{2**99 + index:040x}": {"balance": "0x1"} for index in range(accounts)}
    alloc[FUNDED] = {"balance": hex(10**30)}
    path.write_text(json.dumps({"config": config, "gasLimit": hex(gas_limit), "alloc": alloc}))


class Node:
    """A process that prints its address. `address` is empty if it has ended instead."""

    def __init__(self, *command: str | Path) -> None:
        self.errors = tempfile.TemporaryFile("a+")
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=self.errors, text=True, process_group=0)
        assert self.process.stdout
        self.address = next((it for line in self.process.stdout for it in re.findall(r"127\.0\.0\.1:\d+", line)), "")
        self.link = http.client.HTTPConnection(self.address, timeout=300)

    @classmethod
    def on(cls, program: Sequence[str], data: Path, *options: str | Path) -> Self:
        return cls(*program, "node", "--datadir", data, "--http", "--http.port", "0", *options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(signal.SIGKILL)

    def stop(self, how: int = signal.SIGTERM) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, how)
        self.process.wait()

    def log(self) -> str:
        self.errors.seek(0)
        return self.errors.read()

    def ask_all(self, questions: Sequence[Question]) -> list[Any]:
        calls = [{"jsonrpc": "2.0", "id": at, "method": it[0], "params": it[1]} for at, it in enumerate(questions)]
        self.link.request("POST", "/", json.dumps(calls), {"Content-Type": "application/json"})
        return sorted(json.load(self.link.getresponse()), key=lambda answer: answer["id"])

    def ask(self, method: str, *params: Any) -> Any:
        [answer] = self.ask_all([(method, list(params))])
        assert "result" in answer, (method, answer)
        return answer["result"]
