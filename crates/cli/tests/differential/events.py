#!/usr/bin/env python3
"""Compares the filters, subscriptions and blobs of anvil and Warpline across reverts, resets, loads and forks.

The script needs libfaketime.
"""

import argparse
import hashlib
import json
import socket
import tempfile
from contextlib import ExitStack
from pathlib import Path
from random import Random

from contracts import CODE, STORE, word
from harness.waiting import wait_for
from nodes import TIME_LIMIT_S, Node, WallClock
from run import seeds
from world import SIGNERS

# The commitment and the proof of a blob of zeros.
POINT = "0xc0" + "00" * 47
BLOB_HASH = "0x01" + hashlib.sha256(bytes.fromhex(POINT[2:])).hexdigest()[2:]
BLOB = {"blobs": ["0x" + "00" * 131072], "commitments": [POINT], "proofs": [POINT], "blobVersionedHashes": [BLOB_HASH]}
OPTIONS = ["--hardfork", "prague", "--no-storage-caching"]


class Subscription:
    def __init__(self, node, *params):
        self.socket = socket.create_connection(("127.0.0.1", node.port()), TIME_LIMIT_S)
        self.reader = self.socket.makefile("rb")
        head = "Host: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13"
        self.socket.sendall(f"GET / HTTP/1.1\r\n{head}\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode())
        while self.reader.readline().strip():
            pass
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": params}).encode()
        self.socket.sendall(bytes([0x81, 0x80 | len(body), 0, 0, 0, 0]) + body)
        assert "result" in self.message()

    def message(self):
        kind, length = self.reader.read(2)
        length = length if length < 126 else int.from_bytes(self.reader.read(2 if length == 126 else 8))
        body = self.reader.read(length)
        return json.loads(body) if kind == 0x81 else self.message()

    def next(self):
        """The next notification. anvil reports no removed logs."""
        result = self.message()["params"]["result"]
        return self.next() if result.get("removed") else result


def changes(node, filter):
    """Polls until there is a change, because anvil mines after it has answered."""
    def poll():
        return [it for it in node.call("eth_getFilterChanges", filter) if isinstance(it, str) or not it["removed"]]

    return wait_for("a change of the filter", poll, 0.002, TIME_LIMIT_S)


def observe(node, random, fork):
    """Takes random steps. Yields all that a client sees, without block hashes."""
    filters = [node.call("eth_newFilter", {}), node.call("eth_newPendingTransactionFilter")]
    logs, pending = Subscription(node, "logs", {}), Subscription(node, "newPendingTransactions", True)
    snapshots = []
    for step in [*random.choices(["send", "blob", "snapshot", "revert", "mine", "reset"], [8, 1, 4, 4, 0.5, 1], k=30), "blob"]:
        yield step
        if step in ("send", "blob"):
            # The same transaction often follows a revert, and gives the same block.
            node.call("anvil_setCode", STORE, "0x" + CODE[STORE])
            fees = {"gas": hex(10**5), "maxFeePerGas": hex(10**10), "maxPriorityFeePerGas": "0x1"}
            blob = {**BLOB, "maxFeePerBlobGas": "0x10"} if step == "blob" else {}
            sent = node.call("eth_sendTransaction", {"from": SIGNERS[0], "to": STORE, "data": "0x" + word(1) * 2, **fees, **blob})
            yield [(it["blockNumber"], it["transactionHash"]) for it in [*changes(node, filters[0]), logs.next()]]
            yield changes(node, filters[1]), pending.next()["hash"]
            yield [len(it) for it in node.call("anvil_getBlobsByTransactionHash", sent) or []]
        elif step == "snapshot":
            snapshots.append(node.call("evm_snapshot"))
        elif step == "revert" and snapshots:
            yield node.call("evm_revert", snapshots.pop())
        elif step == "mine":
            node.call("anvil_mine", hex(300))
            yield [it for it in node.call("eth_getFilterChanges", filters[0]) if not it["removed"]]
        elif step == "reset":
            node.call("anvil_reset", *([{"forking": {"jsonRpcUrl": fork}}] if fork else []))
            snapshots.clear()


def compare(programs, seed, folder, stack):
    def start(program, *options):
        node = Node(program, [*OPTIONS[: 3 if options else 2], *options], Path(tempfile.mkdtemp(dir=folder)), WallClock(folder))
        stack.callback(node.stop)
        return node

    fork = None
    if seed % 2:
        origin = start(programs[0])
        origin.call("anvil_mine", "0x5")
        fork = f"http://127.0.0.1:{origin.port()}"
    nodes = [start(it, *(["--fork-url", fork] if fork else [])) for it in programs]
    for anvil, ours in zip(*(observe(it, Random(seed), fork) for it in nodes), strict=True):
        print(seed, anvil)
        assert anvil == ours, f"seed {seed}: Warpline has {ours}"
    # Each node serves the blobs in the other's dump.
    for node, other in zip(nodes, reversed(programs), strict=True) if not fork else []:
        loaded = start(other)
        loaded.call("anvil_loadState", node.call("anvil_dumpState"))
        assert loaded.call("anvil_getBlobByHash", BLOB_HASH) == BLOB["blobs"][0], f"seed {seed}: {other} lacks the blob"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("anvil", type=Path)
    parser.add_argument("warpline", type=Path)
    parser.add_argument("seeds", type=seeds, help="N, or FIRST..END without END, such as 0..20")
    arguments = parser.parse_args()
    for seed in arguments.seeds:
        with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
            compare([arguments.anvil.resolve(), arguments.warpline.resolve()], seed, Path(name), stack)
