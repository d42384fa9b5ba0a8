"""A shop that reaches only this machine, for `dev/measure-shop` and `dev/try-server`.

One small server is its bitcoin node and its source of rates. The node's blocks have no proof of work.
"""

import hashlib
import http.client
import http.server
import json
import os
import pathlib
import re
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

# The public key of a wallet on a test network.
TPUB = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba"
STORE = "/api/v1/stores/till/"
# At the server's rate, an invoice over 50 EUR costs this many satoshis.
PRICE_SAT = 100_000


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def wait_for(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while not is_true():
        if time.monotonic() > deadline:
            raise SystemExit(f"{what}: not within five minutes")
        time.sleep(0.02)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def payment(address: str) -> bytes:
    """A transaction that pays the price to a P2WPKH address."""
    bits = "".join(f"{'qpzry9x8gf2tvdw0s3jn54khce6mua7l'.index(it):05b}" for it in address[len("bcrt1q") : -6])
    spent = os.urandom(32) + bytes(5) + b"\xff" * 4
    output = struct.pack("<Q", PRICE_SAT) + b"\x16\x00\x14" + int(bits, 2).to_bytes(20, "big")
    return struct.pack("<I", 2) + b"\x01" + spent + b"\x01" + output + bytes(4)


class Network(http.server.ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.hashes: list[str] = []
        self.blocks: dict[str, bytes] = {}
        self.mine([])
        self.mine([])
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def mine(self, addresses: Sequence[str]) -> None:
        """Adds a block that pays each address."""
        parent = bytes.fromhex(self.hashes[-1])[::-1] if self.hashes else bytes(32)
        header = struct.pack("<I32s32sIII", 2, parent, os.urandom(32), int(time.time()), 0x207FFFFF, 0)
        count = len(addresses)
        size = bytes([count]) if count < 0xFD else struct.pack("<BH", 0xFD, count)
        name = hashlib.sha256(hashlib.sha256(header).digest()).digest()[::-1].hex()
        self.blocks[name] = header + size + b"".join(map(payment, addresses))
        self.hashes.append(name)

    def answer(self, call: dict[str, Any]) -> dict[str, object]:
        height, result = len(self.hashes) - 1, object()
        match call["method"], call.get("params", []):
            case "getblockchaininfo", _:
                result = {"chain": "regtest", "blocks": height, "headers": height, "bestblockhash": self.hashes[height]}
            case "getblockhash", [number]:
                result = self.hashes[number]
            case "getblockheader", [name, is_verbose]:
                result = {"height": self.hashes.index(name)} if is_verbose else self.blocks[name][:80].hex()
            case "getblock", [name, 0]:
                result = self.blocks[name].hex()
            case "getmempoolinfo", _:
                result = {"loaded": True}
            case "getrawmempool", _:
                result = []
            case _:
                return {"id": call["id"], "error": {"code": -32601, "message": "Method not found"}}
        return {"id": call["id"], "result": result}


class Handler(http.server.BaseHTTPRequestHandler):
    server: Network

    def do_GET(self) -> None:
        self.reply({"price": 50_000})

    def do_POST(self) -> None:
        calls = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.reply([self.server.answer(call) for call in calls])

    def reply(self, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def till(program: str) -> list[str]:
    """The command for a shop. `program` is `warpline` or `till`."""
    has_till = subprocess.run([program, "till", "--help"], capture_output=True).returncode == 0
    return [program, "till"] if has_till else [program]


class Shop:
    """A shop that sells in euros. Leaving the `with` block ends its process."""

    def __init__(self, command: Sequence[str], folder: pathlib.Path, public_url: str = "http://localhost") -> None:
        self.folder, self.network, self.log = folder, Network(), folder.with_suffix(".log")
        self.pages_port, self.api_port, self.key = free_port(), free_port(), ""
        self.process: subprocess.Popen[bytes] | None = None
        server = f"127.0.0.1:{self.network.server_port}"
        settings = ["--network", "regtest", "--payout", TPUB, "--currency", "EUR", "--public-url", public_url]
        node = ["--node", server, "--node-login", "user:password"]
        subprocess.run([*command, "init", folder, *settings, *node], check=True, stdout=subprocess.DEVNULL)
        text = (folder / "till.toml").read_text()
        for name, port in ("pages", self.pages_port), ("api", self.api_port):
            text = re.sub(f"(?m)^{name} = .*", f'{name} = "127.0.0.1:{port}"', text)
        rates = f'\n[[rates]]\nurl = "http://{server}/{{CODE}}"\npath = "price"\ntrusted = true\n'
        (folder / "till.toml").write_text(text + rates)

    def __enter__(self) -> "Shop":
        return self

    def __exit__(self, *_: object) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def start(self, command: Sequence[str]) -> int:
        """Runs a command that serves the shop. Returns its process ID when the API answers."""
        with self.log.open("w") as log:
            process = self.process = subprocess.Popen(command, stdout=log, stderr=log)
        wait_for("the shop's start", lambda: process.poll() is not None or "/api/v1" in self.log.read_text())
        if process.poll() is not None:
            raise SystemExit(f"the shop does not start: {self.log.read_text()}")
        self.key = json.loads((self.folder / "api.json").read_text())["key"]
        self.call(self.connect(), "")
        return process.pid

    def stop(self) -> None:
        """Sends SIGTERM, as systemd does."""
        if self.process:
            self.process.terminate()
            if self.process.wait(60) != 0:
                raise SystemExit(f"the shop does not stop cleanly: {self.log.read_text()}")

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.api_port, timeout=300)

    def call(self, connection: http.client.HTTPConnection, path: str, body: object = None) -> bytes:
        """Calls a route of the store, which must succeed."""
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        connection.request(method, (STORE + path).rstrip("/"), data, {"authorization": f"token {self.key}"})
        answer = connection.getresponse()
        content = answer.read()
        if answer.status != 200:
            raise SystemExit(f"{path}: status {answer.status}: {content.decode()}")
        return content

    def address(self, connection: http.client.HTTPConnection, invoice: str) -> str:
        return str(json.loads(self.call(connection, f"invoices/{invoice}/payment-methods"))[0]["destination"])
