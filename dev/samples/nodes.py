"""Nodes and clusters of any release on this computer, and a small chain for them."""

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.net import Rpc, free_port
from harness.processes import kill, run, stop
from harness.waiting import CallError, until

CHAIN_ID = 7003
FORKS = "homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london"


def pack(folder: Path, archive: Path) -> None:
    archive.parent.mkdir(parents=True, exist_ok=True)
    run("tar", "--numeric-owner", "-I", "zstd -19 --long=25", "-cf", archive, "-C", folder, ".")


class Node(contextlib.AbstractContextManager["Node"]):
    """A process of `warpline node` or `warpline dev`. The end of a `with` block kills it."""

    def __init__(self, program: Path, command: str, *options: object) -> None:
        self.port = free_port()
        server = "--port" if command == "dev" else "--http --http.port"
        self.arguments = [command, *server.split(), str(self.port), *map(str, options)]
        self.start(program)

    def start(self, program: Path) -> None:
        self.process = subprocess.Popen([program, *self.arguments], stdout=subprocess.DEVNULL)
        until("the start", lambda: self.process.poll() is not None or self.call("eth_chainId"))
        if self.process.returncode is not None:
            raise CallError(f"{program} does not start with {self.arguments}")

    def stop(self) -> None:
        if status := stop(self.process):
            raise CallError(f"the node ended with status {status}")

    def kill(self) -> None:
        kill(self.process)

    def __exit__(self, *_: object) -> None:
        self.kill()

    def call(self, method: str, *params: object) -> Any:
        return Rpc(f"http://127.0.0.1:{self.port}", timeout_s=30).call(method, *params)

    def head(self) -> int:
        return int(self.call("eth_blockNumber"), 16)

    def wait_for(self, block: int) -> None:
        until(f"block {block}", lambda: self.head() >= block)

    def include(self, signed: str) -> Any:
        """Sends a transaction, and returns its receipt."""
        sent = until("the mempool", lambda: self.call("eth_sendRawTransaction", signed))
        return until("a receipt", lambda: self.call("eth_getTransactionReceipt", sent))


class Wallet:
    """Signs with the accounts of a development node."""

    def __init__(self, dev: Node) -> None:
        self.dev = dev
        self.accounts: list[str] = dev.call("eth_accounts")
        self.nonces = [0] * len(self.accounts)

    def sign(self, account: int, **fields: str) -> str:
        fees = {"gas": hex(5_000_000), "maxFeePerGas": hex(10**10), "maxPriorityFeePerGas": "0x1"}
        sender = {"from": self.accounts[account], "nonce": hex(self.nonces[account])}
        self.nonces[account] += 1
        return str(self.dev.call("eth_signTransaction", fees | sender | fields))

    def write_genesis(self, folder: Path, **config: object) -> Path:
        """Writes a Shanghai chain, in which contracts can still destroy themselves."""
        config |= {f"{fork}Block": 0 for fork in FORKS.split()}
        config |= {"chainId": CHAIN_ID, "terminalTotalDifficulty": 0, "shanghaiTime": 0}
        accounts = self.accounts + [f"0x{number:040x}" for number in range(256, 296)]
        alloc = {account: {"balance": hex(10**24)} for account in accounts}
        header = {"difficulty": "0x0", "gasLimit": hex(30_000_000), "baseFeePerGas": "0x7"}
        path = folder / "genesis.json"
        path.write_text(json.dumps({"config": config, "alloc": alloc, **header}))
        return path


@contextlib.contextmanager
def cluster(program: Path, folder: Path, addresses: list[str], mine: str) -> Iterator[list[Node]]:
    """Runs a cluster with TLS for `folder/genesis.json`. Machine N has `N/` and `N.pem`."""
    with contextlib.ExitStack() as stack:
        nodes = []
        for index, address in enumerate(addresses):
            keys = folder / f"{index}.pem"
            run(program, "cluster", "keys", folder / "authority.pem", keys)
            chain = ["--chain", folder / "genesis.json", "--datadir", folder / str(index)]
            member = ["--cluster.listen", address, "--cluster.keys", keys, "--mine", mine]
            nodes.append(stack.enter_context(Node(program, "node", *chain, *member)))
            order(program, folder, addresses[0], *(["add", address] if index else ["init"]))
        yield nodes


def order(program: Path, folder: Path, at: str, *words: str) -> str:
    """Repeats a command of `warpline cluster` until it succeeds, and returns its output."""
    command = [program, "cluster", *words, "--at", at, "--keys", folder / "0.pem"]
    return until(f"cluster {words[0]}", lambda: [run(*command)])[0]
