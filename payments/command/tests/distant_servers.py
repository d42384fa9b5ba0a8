"""Servers on loopback that behave like distant, busy ones, for many_sales.py."""

import contextlib
import hashlib
import itertools
import json
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

from harness.bitcoin import Core, sat
from harness.net import serve
from harness.waiting import CallError

DELAY_S = 0.2
REFUSE_EACH = 10


class Faults:
    """Delays each request of a server, and refuses each tenth."""

    def __init__(self) -> None:
        self.numbers, self.requests = itertools.count(1), 0

    def admit(self) -> bool:
        self.requests = number = next(self.numbers)
        time.sleep(DELAY_S)
        return number % REFUSE_EACH != 0


def serve_http(faults: Faults, answer: Callable[[str, bytes], tuple[int, bytes]]) -> int:
    """Starts a server whose `answer` gets the path and the body. Returns its port."""
    return serve(lambda path, body: answer(path, body) if faults.admit() else (429, b"Too Many Requests"))


def serve_stream(port: int, forward: Callable[[socket.socket, socket.socket], None]) -> int:
    """Starts a proxy for the server at `port`. `forward` carries a client's requests. Returns the proxy's port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def back(server: socket.socket, client: socket.socket) -> None:
        while data := server.recv(1 << 16):
            client.sendall(data)

    def carry(pipe: Callable[[socket.socket, socket.socket], None], source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            pipe(source, sink)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def accept() -> None:
        while True:
            client, _ = listener.accept()
            with contextlib.suppress(OSError):
                server = socket.create_connection(("127.0.0.1", port))
                for job in (forward, client, server), (back, server, client):
                    threading.Thread(target=carry, args=job, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(listener.getsockname()[1])


def distant_peer(port: int) -> int:
    """A slow proxy for a Lightning node. Its protocol has no refusals."""

    def forward(client: socket.socket, server: socket.socket) -> None:
        while data := client.recv(1 << 16):
            time.sleep(DELAY_S)
            server.sendall(data)

    return serve_stream(port, forward)


def distant_electrum(port: int, faults: Faults) -> int:
    """A slow proxy for an Electrum server. It refuses as ElectrumX does under load."""

    def forward(client: socket.socket, server: socket.socket) -> None:
        for line in client.makefile("rb"):
            if faults.admit():
                server.sendall(line)
            else:
                error = {"code": -102, "message": "server busy - request timed out"}
                client.sendall(json.dumps({"jsonrpc": "2.0", "id": json.loads(line)["id"], "error": error}).encode() + b"\n")

    return serve_stream(port, forward)


class Esplora:
    """Esplora's API for the chain of a Bitcoin Core, with the answers of Blockstream's electrs. It has no pages."""

    def __init__(self, core: Core) -> None:
        self.core, self.lock = core, threading.Lock()
        self.height = 0
        self.confirmed: dict[str, Any] = {}

    def answer(self, path: str, body: bytes) -> tuple[int, bytes]:
        try:
            with self.lock:
                found = self.core("sendrawtransaction", body.decode()) if body else self.find(path.strip("/").split("/"))
        except (CallError, KeyError) as error:
            return 400 if body else 404, str(error).encode()
        return 200, found if isinstance(found, bytes) else (found if isinstance(found, str) else json.dumps(found)).encode()

    def transactions(self) -> dict[str, Any]:
        """All transactions, the oldest first."""
        waiting = self.core("getrawmempool")
        while self.height < self.core("getblockcount"):
            self.height += 1
            block = self.core("getblock", self.core("getblockhash", self.height), 2)
            status = {"confirmed": True, "block_height": self.height, "block_hash": block["hash"], "block_time": block["time"]}
            self.confirmed |= {it["txid"]: self.describe(it, status) for it in block["tx"][1:]}
        waiting = [self.core("getrawtransaction", it, True) for it in waiting if it not in self.confirmed]
        return self.confirmed | {it["txid"]: self.describe(it, {"confirmed": False}) for it in waiting}

    def describe(self, transaction: Any, status: object) -> dict[str, Any]:
        def output(it: Any) -> dict[str, Any]:
            script = it["scriptPubKey"]
            return {"scriptpubkey": script["hex"], "scriptpubkey_address": script.get("address"), "value": sat(it["value"])}

        def spend(it: Any) -> dict[str, Any]:
            spent = output(self.core("getrawtransaction", it["txid"], True)["vout"][it["vout"]])
            unlock = {"scriptsig": it["scriptSig"]["hex"], "witness": it.get("txinwitness", []), "is_coinbase": False}
            return {"txid": it["txid"], "vout": it["vout"], "sequence": it["sequence"], "prevout": spent, **unlock}

        inputs, outputs = [spend(it) for it in transaction["vin"]], [output(it) for it in transaction["vout"]]
        fee = sum(it["prevout"]["value"] for it in inputs) - sum(it["value"] for it in outputs)
        plain = {name: transaction[name] for name in ("txid", "version", "locktime", "size", "weight")}
        return {**plain, "vin": inputs, "vout": outputs, "fee": fee, "status": status}

    def history(self, is_wanted: Callable[[Any], bool]) -> list[Any]:
        everything = reversed(self.transactions().values())
        return [it for it in everything if any(map(is_wanted, it["vout"] + [spend["prevout"] for spend in it["vin"]]))]

    def block(self, height: int) -> dict[str, Any]:
        block = self.core("getblock", self.core("getblockhash", height))
        same = ("height", "version", "size", "weight", "previousblockhash", "mediantime", "nonce", "difficulty")
        named = {"id": block["hash"], "timestamp": block["time"], "merkle_root": block["merkleroot"], "tx_count": block["nTx"]}
        return {**{name: block[name] for name in same}, **named, "bits": int(block["bits"], 16)}

    def find(self, path: list[str]) -> object:
        core = self.core
        match path:
            case ["blocks", "tip", "height"]:
                return core("getblockcount")
            case ["blocks", "tip", "hash"]:
                return core("getbestblockhash")
            case ["blocks"]:
                return [self.block(core("getblockcount") - depth) for depth in range(10)]
            case ["block-height", height]:
                return core("getblockhash", int(height))
            case ["block", block, "header"]:
                return core("getblockheader", block, False)
            case ["block", block, "status"]:
                header = core("getblockheader", block)
                return {"in_best_chain": True, "height": header["height"], "next_best": header.get("nextblockhash")}
            case ["fee-estimates"]:
                return {"1": 2, "6": 2, "144": 1, "1008": 1}
            case ["address", address, "txs"]:
                return self.history(lambda it: it["scriptpubkey_address"] == address)
            case ["scripthash", digest, "txs"]:
                return self.history(lambda it: hashlib.sha256(bytes.fromhex(it["scriptpubkey"])).hexdigest() == digest)
            case ["tx", txid]:
                return self.transactions()[txid]
            case ["tx", txid, "status"]:
                return self.transactions().get(txid, {}).get("status", {"confirmed": False})
            case ["tx", txid, "raw"]:
                return bytes.fromhex(core("getrawtransaction", txid))
            case ["tx", txid, "merkleblock-proof"]:
                return core("gettxoutproof", [txid])
            case ["tx", txid, "outspend", output]:
                for it in self.transactions().values():
                    for index, spend in enumerate(it["vin"]):
                        if (spend["txid"], spend["vout"]) == (txid, int(output)):
                            return {"spent": True, "txid": it["txid"], "vin": index, "status": it["status"]}
                return {"spent": False}
        raise KeyError(path)
