"""Runs Warpline and reth on the loopback interface, and speaks to them as a consensus client does."""

import json
import os
import shlex
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from harness.engine import SECRET, Client
from harness.net import result_of
from harness.processes import await_idle, peak_kib, processor_s, run, spawn
from harness.waiting import until

START_S = 600
# reth must neither look for peers, nor write outside its data directory.
RETH_LOGS = "--log.file.max-files 0 --color never".split()
RETH_OFFLINE = """--disable-discovery --nat none --addr 127.0.0.1 --discovery.addr 127.0.0.1 --port 0 --trusted-only
    --max-outbound-peers 0 --max-inbound-peers 0 --no-persist-peers --ipcdisable""".split()


@dataclass(frozen=True)
class Program:
    """A node with one setting, which is a list of options."""

    name: str
    path: str
    is_reth: bool = False
    setting: str = ""
    # The words before the path, such as `env NAME=VALUE`.
    wrapper: tuple[str, ...] = ()

    def command(self, verb: str, data: Path | str, *options: object) -> list[str]:
        own = RETH_LOGS + (RETH_OFFLINE if verb == "node" else []) if self.is_reth else []
        setting = shlex.split(self.setting) if verb == "node" else []
        return [*self.wrapper, self.path, verb, "--datadir", str(data), *own, *setting, *map(str, options)]

    def init(self, data: Path, genesis: Path) -> list[str]:
        return self.command("init", data, *(["--chain"] if self.is_reth else []), genesis)

    def importing(self, data: Path, genesis: Path, blocks: Path) -> list[str]:
        return self.command("import", data, *(["--chain", genesis, "--fail-on-invalid-block"] if self.is_reth else []), blocks)


@dataclass
class Result:
    """One run of one program."""

    # For each row, the mean for a block, or the time for 1,000 transactions under load.
    ms: list[float]
    peak_mib: float | None = None


def timed(command: list[str]) -> tuple[float, str]:
    """Returns the seconds that a command takes, and its output."""
    start = time.perf_counter()
    output = run(*command, timeout_s=None)
    return time.perf_counter() - start, output


def evict(folder: Path) -> None:
    """Drops the files in `folder` from the system's cache. Pages that a process has mapped stay."""
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def serving(command: list[str], log: Path, *clients: Client) -> Iterator[int]:
    """Runs a server until the block ends, and gives its process id when it answers all clients."""
    with spawn(command, log) as process:
        try:
            until("the node's start", lambda: process.poll() is not None or all(it.call("eth_chainId") for it in clients), 0.05, START_S)
            if process.poll() is not None:
                sys.exit(f"error: {shlex.join(command)} does not start:\n{log.read_text()[-2000:]}")
            yield process.pid
        finally:
            process.kill()


@dataclass
class Node:
    name: str
    pid: int
    rpc: Client
    engine: Client

    def accept(self, payload: bytes, choice: bytes) -> float:
        """Makes a block the head, and returns the seconds for both requests."""
        start = time.perf_counter()
        answers = [result_of("newPayload", self.engine.exchange(payload)),
                   result_of("forkchoiceUpdated", self.engine.exchange(choice))["payloadStatus"]]
        took = time.perf_counter() - start
        if any(it["status"] != "VALID" for it in answers):
            sys.exit(f"error: {self.name} does not accept block {int(json.loads(payload)['params'][0]['blockNumber'], 16)}: {answers}")
        return took

    def offer(self, payload: bytes) -> int:
        """Sends the transactions of a block to the mempool. Returns how many of them the node refuses."""
        calls = [("eth_sendRawTransaction", [it]) for it in json.loads(payload)["params"][0]["transactions"]]
        return sum("error" in it for start in range(0, len(calls), 100) for it in self.rpc.batch(calls[start : start + 100]))

    def stop(self) -> float:
        """Lets the node write all its blocks and end. Returns the processor seconds of its whole life."""
        os.kill(self.pid, signal.SIGTERM)
        # The clock of the process stays readable until its parent collects the status.
        os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)
        return processor_s(self.pid)

    def peak_mib(self) -> int:
        return peak_kib(self.pid) // 1024


@contextmanager
def started(program: Program, rules: Path, folder: Path, *options: object) -> Iterator[Node]:
    """A new process on the database `data` in `folder`. It has read none of the state."""
    data, secret, rpc, engine = folder / "data", folder / "secret", Client(), Client()
    secret.write_text(SECRET.hex())
    os.sync()
    ports = ["--http", "--http.port", rpc.port.number, "--authrpc.port", engine.port.number, "--authrpc.jwtsecret", secret]
    # reth keeps its genesis file in memory. With the accounts, that would count in its peak.
    chain = ["--chain", rules, "--debug.skip-genesis-validation"] if program.is_reth else []
    with serving(program.command("node", data, *chain, *ports, *options), folder / "log", rpc, engine) as pid:
        await_idle(pid)
        # This resets the peak of the memory, so that the start does not count.
        Path(f"/proc/{pid}/clear_refs").write_text("5")
        yield Node(program.name, pid, rpc, engine)
