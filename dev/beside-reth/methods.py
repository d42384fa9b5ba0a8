"""Times common JSON-RPC methods on a node that has taken a chain through the Engine API."""

import random
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chains import Chain
from harness.engine import Client
from harness.processes import await_idle, processor_s
from nodes import Program, Result, started
from world import USDT

# A method, and the parameters of each of its requests.
Requests = tuple[str, list[list[Any]]]
# The number of recent blocks that the requests are about, and of the transactions that they take from each.
BLOCKS, TRANSACTIONS_PER_BLOCK = 10, 5
REPEATS = 3
# Init code that counts down from 60,000, with some arithmetic in each round.
LOOP = "0x61ea605b" + "808001811681900350600160020150808060011617505b" * 3 + "600190038060035700"
CALL_TRACER = {"tracer": "callTracer"}
RETH_OPTIONS = ["--rpc.eth-proof-window", 128]


def requests(head: int, transactions: list[Any]) -> dict[str, Requests]:
    """The rows by their titles."""
    recent = [hex(number) for number in range(head - BLOCKS + 1, head + 1)]
    calls = [[{member: transaction[member] for member in ["from", "to", "value", "input"]}, hex(int(transaction["blockNumber"], 16) - 1)]
             for transaction in transactions]
    senders = [transaction["from"] for transaction in transactions]
    hashes = [transaction["hash"] for transaction in transactions]
    all_recent = {"fromBlock": recent[0], "toBlock": recent[-1]}
    return {
        "`eth_getBalance`": ("eth_getBalance", [[sender, "latest"] for sender in senders]),
        "`eth_call`, real transactions": ("eth_call", calls),
        "`eth_call`, a long loop": ("eth_call", [[{"input": LOOP, "gas": hex(16_000_000)}, "latest"]]),
        "`eth_estimateGas`, real transactions": ("eth_estimateGas", calls),
        "`eth_feeHistory`, all blocks": ("eth_feeHistory", [[hex(min(head, 1024)), "latest", [10, 50, 90]]]),
        "`eth_getProof`, head": ("eth_getProof", [[sender, [], "latest"] for sender in senders]),
        "`eth_getProof`, ten blocks back": ("eth_getProof", [[sender, [], hex(head - BLOCKS)] for sender in senders]),
        "`eth_getLogs`, one contract in ten blocks": ("eth_getLogs", [[all_recent | {"address": USDT}]]),
        "`eth_getLogs`, all of ten blocks": ("eth_getLogs", [[all_recent]]),
        "`eth_getTransactionReceipt`": ("eth_getTransactionReceipt", [[known] for known in hashes]),
        "`eth_getBlockReceipts`": ("eth_getBlockReceipts", [[number] for number in recent]),
        "`eth_getBlockByNumber`, with transactions": ("eth_getBlockByNumber", [[number, True] for number in recent]),
        "`debug_traceTransaction`, `callTracer`": ("debug_traceTransaction", [[known, CALL_TRACER] for known in hashes]),
        "`debug_traceBlockByNumber`, `callTracer`": ("debug_traceBlockByNumber", [[number, CALL_TRACER] for number in recent]),
    }


def sampled_transactions(rpc: Client, head: int) -> list[Any]:
    """Transactions of the recent blocks that also succeed as a call on the state before their block."""
    source = random.Random(0)
    sampled = []
    for number in range(head - BLOCKS + 1, head + 1):
        transactions = [transaction for transaction in rpc.call("eth_getBlockByNumber", hex(number), True)["transactions"] if transaction["to"]]
        calls = [("eth_call", [{member: transaction[member] for member in ["from", "to", "value", "input"]}, hex(number - 1)]) for transaction in transactions]
        answers = [answer for start in range(0, len(calls), 50) for answer in rpc.batch(calls[start : start + 50])]
        good = [transaction for transaction, answer in zip(transactions, answers, strict=True) if "result" in answer]
        sampled += source.sample(good, min(len(good), TRANSACTIONS_PER_BLOCK))
    return sampled


@dataclass
class Methods:
    chain: Chain
    # The first run chooses them, on a node that is not measured.
    transactions: list[Any] | None = None

    @staticmethod
    def titles() -> list[str]:
        return [f"{title}: {kind}" for title in requests(BLOCKS, []) for kind in ["first", "repeated"]]

    def __call__(self, program: Program, folder: Path) -> Result:
        if self.transactions is None:
            self.run(program, folder / "sample")
        return self.run(program, folder / "measured")

    def run(self, program: Program, folder: Path) -> Result:
        folder.mkdir()
        self.chain.copy_database(program, folder / "data", folder.parent.parent)
        head = len(self.chain.blocks())
        times = list[float]()
        with started(program, self.chain.rules, folder, "--http.api", "all", *RETH_OPTIONS * program.is_reth) as node:
            for _, payload, choice in self.chain.requests():
                node.accept(payload, choice)
            if self.transactions is None:
                self.transactions = sampled_transactions(node.rpc, head)
                return Result(times)
            # Warpline writes its blocks before its first proof.
            node.rpc.call("eth_getProof", USDT, [], "latest")
            for title, (method, parameters) in requests(head, self.transactions).items():
                for rounds in [1, REPEATS]:
                    await_idle(node.pid)
                    before = processor_s(node.pid)
                    if any(node.rpc.call(method, *params) is None for params in parameters * rounds):
                        sys.exit(f"error: {program.name} has no answer for {title}")
                    times.append(1000 * (processor_s(node.pid) - before) / (rounds * len(parameters)))
            return Result(times, node.peak_mib())
