"""The other parties of recorded requests: Bitcoin Core, a web server, and an operator that signs."""

import base64
import contextlib
import hashlib
import http.client
import http.server
import json
import os
import subprocess
import threading
from pathlib import Path
from typing import Any

from harness.net import free_port
from harness.waiting import TIMEOUT_S, CallError, until

# The address of the script OP_TRUE, which gets all rewards.
ANYONE = "bcrt1qft5p2uhsdcdc3l2ua4ap5qqfg4pjaqlp250x7us7a8qqhrxrxfsqseac85"


def request(port: int, method: str, path: str, body: str, headers: dict[str, str]) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, TIMEOUT_S)) as client:
        client.request(method, path, body.encode(), {"content-type": "application/json"} | headers)
        response = client.getresponse()
        return response.status, response.read().decode()


class Bitcoin:
    """Bitcoin Core without peers."""

    def __init__(self, folder: str, now_s: int) -> None:
        self.port = free_port()
        options = "-regtest -listen=0 -connect=0 -dnsseed=0 -rpcuser=user -rpcpassword=password -txindex"
        own = [f"-datadir={folder}", f"-rpcport={self.port}", f"-mocktime={now_s}"]
        command = [os.environ["BITCOIND_EXE"], *options.split(), *own]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def call(self, method: str, *params: object) -> Any:
        login = {"authorization": f"Basic {base64.b64encode(b'user:password').decode()}"}
        body = json.dumps({"id": 1, "method": method, "params": params})
        answer = json.loads(request(self.port, "POST", "/", body, login)[1])
        if answer.get("error"):
            raise CallError(f"{method}: {answer['error']}")
        return answer["result"]

    def load(self, file: Path) -> None:
        until("Bitcoin Core", lambda: self.call("getblockchaininfo"))
        if not file.exists():
            self.call("generatetoaddress", 101, ANYONE)
            return
        for block in file.read_text().split():
            if reason := self.call("submitblock", block):
                raise CallError(f"{file}: {reason}")

    def save(self, file: Path) -> None:
        hashes = [self.call("getblockhash", it + 1) for it in range(self.call("getblockcount"))]
        file.write_text("\n".join(self.call("getblock", it, 0) for it in hashes))

    def confirm(self) -> None:
        if self.call("getrawmempool"):
            self.call("generatetoaddress", 1, ANYONE)

    def pay(self, address: str, sat: int) -> str:
        """Mines a block with a payment from the reward that has just matured. Returns its output."""
        mature = self.call("getblockhash", self.call("getblockcount") - 99)
        coin = {"txid": self.call("getblock", mature)["tx"][0], "vout": 0}
        outputs = [{address: f"{sat / 1e8:.8f}"}, {ANYONE: f"{50 - (sat + 200) / 1e8:.8f}"}]
        plain = self.call("createrawtransaction", [coin], outputs, 0, True)
        # The marker of SegWit, and a witness with the script.
        self.call("generateblock", ANYONE, [f"{plain[:8]}0001{plain[8:-8]}010151{plain[-8:]}"])
        return f"{self.call('decoderawtransaction', plain)['txid']}:0"


class Web(http.server.ThreadingHTTPServer):
    """Gives the price of one bitcoin, and collects the events of webhooks."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.events: list[Any] = []
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()


class Handler(http.server.BaseHTTPRequestHandler):
    server: Web

    def do_GET(self) -> None:
        body = json.dumps({"price": 50_000 if "EUR" in self.path else 62_500}).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.server.events.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.do_GET()

    def log_message(self, format: str, *args: object) -> None:
        pass


FIELD = 2**256 - 2**32 - 977
ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
GENERATOR = (
    0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798,
    0x483ADA7726A3C4655DA4FBFC0E1108A8FD17B448A68554199C47D08FFB10D4B8,
)


def add(a: tuple[int, int], b: tuple[int, int]) -> tuple[int, int]:
    rise, run = (3 * a[0] ** 2, 2 * a[1]) if a == b else (b[1] - a[1], b[0] - a[0])
    slope = rise * pow(run, -1, FIELD)
    x = (slope**2 - a[0] - b[0]) % FIELD
    return x, (slope * (a[0] - x) - a[1]) % FIELD


def operator_header(secret: int, path: str, body: str) -> str:
    """Signs by BIP-340 with the nonce 1. This reveals the key, so it suits only the keys of samples."""
    point = GENERATOR
    for bit in f"{secret:b}"[1:]:
        point = add(point, point)
        point = add(point, GENERATOR) if bit == "1" else point
    key, nonce = point[0].to_bytes(32), GENERATOR[0].to_bytes(32)
    message = hashlib.sha256(f"warpline operator {path} {body}".encode()).digest()
    tag = hashlib.sha256(b"BIP0340/challenge").digest()
    challenge = int.from_bytes(hashlib.sha256(2 * tag + nonce + key + message).digest())
    proof = (1 + challenge * (-secret if point[1] % 2 else secret)) % ORDER
    return f"{key.hex()} {nonce.hex()}{proof:064x}"
