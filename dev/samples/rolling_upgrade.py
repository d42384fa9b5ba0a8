#!/usr/bin/env python3
"""Upgrades a killed sequencer, and then a cluster of three machines one at a time under load, and checks that nothing is lost.

A transaction counts as acknowledged when a client has its receipt. At the end, each machine must
have each receipt unchanged, the same blocks, and a sound database. Each machine leads in each mixture
of releases, and keeps a transaction in its mempool. To test going back, swap the programs. The nodes log to standard error.
"""

import argparse
import contextlib
import functools
import json
import random
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import Any

from harness.net import free_port
from harness.processes import run
from harness.waiting import CallError, until
from nodes import CHAIN_ID, Node, Wallet, cluster, order

PAYEE = "0x" + "77" * 20
# No client pays from this account.
SPARE_ACCOUNT = 0


class Load:
    """Clients that pay one wei at a time, through any machine."""

    def __init__(self, nodes: list[Node], wallet: Wallet) -> None:
        self.nodes, self.wallet = nodes, wallet
        self.receipts: list[Any] = []
        self.times_s: list[float] = []
        self.ended = threading.Event()

    def pay(self, account: int) -> None:
        while not self.ended.is_set():
            signed = self.wallet.sign(account, to=PAYEE, value="0x1", gas=hex(21_000))
            sent = self.wallet.dev.call("web3_sha3", signed)
            self.receipts.append(until("a receipt", functools.partial(self.offer, signed, sent)))
            self.times_s.append(time.monotonic())

    def offer(self, signed: str, sent: str) -> Any:
        node = random.choice(self.nodes)
        # A machine refuses a transaction that it knows already.
        with contextlib.suppress(CallError):
            node.call("eth_sendRawTransaction", signed)
        return node.call("eth_getTransactionReceipt", sent)

    def wait_for(self, count: int) -> None:
        """Waits for more receipts, and until all machines have their blocks."""
        total = len(self.receipts) + count
        until(f"{count} receipts", lambda: len(self.receipts) >= total)
        head = max(node.head() for node in self.nodes)
        for node in self.nodes:
            node.wait_for(head)

    def check(self) -> None:
        self.wait_for(0)
        head = min(node.head() for node in self.nodes)
        hashes = {it.call("eth_getBlockByNumber", hex(head), False)["hash"] for it in self.nodes}
        assert len(hashes) == 1, f"the machines differ at block {head}"
        for node in self.nodes:
            for seen in self.receipts:
                found = node.call("eth_getTransactionReceipt", seen["transactionHash"]) or {}
                for member in ("blockHash", "transactionIndex", "status", "gasUsed"):
                    assert found.get(member) == seen[member], f"lost {seen}, found {found}"
            assert node.call("eth_getBalance", PAYEE, hex(head)) == hex(len(self.receipts))
        pause_s = max(later - earlier for earlier, later in pairwise(sorted(self.times_s)))
        print(f"all machines have all {len(self.receipts)} receipts in {head} blocks")
        print(f"longest time without a receipt: {pause_s:.1f} s")


class Waiting:
    """A transaction that waits in one mempool for the one before it."""

    def __init__(self, node: Node, wallet: Wallet, account: int) -> None:
        self.node = node
        self.first, second = (wallet.sign(account, to=wallet.accounts[account], gas=hex(21_000)) for _ in range(2))
        self.hash = until("the mempool", lambda: node.call("eth_sendRawTransaction", second))

    def release(self) -> None:
        until("the waiting transaction", lambda: self.node.call("eth_getTransactionByHash", self.hash))
        self.node.include(self.first)
        until("the receipt of the waiting transaction", lambda: self.node.call("eth_getTransactionReceipt", self.hash))


def upgrade_sequencer(args: argparse.Namespace, folder: Path, wallet: Wallet) -> None:
    """Only the log of the old release has the blocks."""
    with Node(args.old, "node", "--chain", folder / "genesis.json", "--datadir", folder / "alone", "--mine", "auto") as node:
        receipts = [node.include(wallet.sign(0, to=PAYEE, gas=hex(21_000))) for _ in range(args.receipts)]
        waiting = Waiting(node, wallet, 0)
        node.kill()
        node.start(args.new)
        assert receipts == [node.call("eth_getTransactionReceipt", receipt["transactionHash"]) for receipt in receipts]
        waiting.release()
    print(f"the killed sequencer has its {len(receipts)} receipts and its mempool", flush=True)


def hand_over(program: Path, folder: Path, address: str) -> None:
    def leads() -> bool:
        status = json.loads(order(program, folder, address, "status", "--json", "-"))
        if status["leader"] == status["id"]:
            return True
        run(program, "cluster", "handover", address, "--at", address, "--keys", folder / "0.pem")
        return False

    until(f"{address} as the leader", leads)


def upgrade(args: argparse.Namespace, folder: Path, addresses: list[str], load: Load) -> None:
    for index, node in enumerate(load.nodes):
        hand_over(args.old, folder, addresses[index if args.kill else index - 1])
        load.wait_for(args.receipts)
        waiting = Waiting(node, load.wallet, SPARE_ACCOUNT)
        if args.kill:
            node.kill()
        else:
            node.stop()
        node.start(args.new)
        waiting.release()
        load.wait_for(args.receipts)
        for leader, operator in zip(addresses, [args.old, args.new, args.new], strict=True):
            hand_over(operator, folder, leader)
            load.wait_for(args.receipts)
        print(f"machine {index + 1} is upgraded, after {len(load.receipts)} receipts", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("old", "new"):
        parser.add_argument(name, type=lambda path: Path(path).resolve(), help=f"{name} program")
    parser.add_argument("--kill", action="store_true", help="kill each machine while it leads")
    parser.add_argument("--receipts", type=int, default=100, help="receipts between two steps")
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        wallet = Wallet(stack.enter_context(Node(args.old, "dev", "--chain-id", CHAIN_ID)))
        wallet.write_genesis(folder, equalTimestamps=True)
        upgrade_sequencer(args, folder, Wallet(wallet.dev))
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        load = Load(stack.enter_context(cluster(args.old, folder, addresses, "200ms")), wallet)
        with ThreadPoolExecutor(len(wallet.accounts)) as pool:
            clients = [pool.submit(load.pay, account) for account in range(SPARE_ACCOUNT + 1, len(wallet.accounts))]
            try:
                upgrade(args, folder, addresses, load)
            finally:
                load.ended.set()
        for client in clients:
            client.result()
        load.check()
        for index, node in enumerate(load.nodes):
            node.stop()
            print(run(args.new, "db", "check", "--datadir", folder / str(index)).splitlines()[-1])


if __name__ == "__main__":
    main()
