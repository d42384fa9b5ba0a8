"""Runs Warpline and reth on the loopback interface, and speaks to them as a consensus client does."""

import base64
import hmac
import http.client
import json
import os
import shlex
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

SECRET = bytes(range(32))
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

    def command(self, verb: str, data: Path | str, *options: object) -> list[str]:
        own = RETH_LOGS + (RETH_OFFLINE if verb == "node" else []) if self.is_reth else []
        setting = shlex.split(self.setting) if verb == "node" else []
        return [self.path, verb, "--datadir", str(data), *own, *setting, *map(str, options)]

    def init(self, data: Path, genesis: Path) -> list[str]:
        return self.command("init", data, *(["--chain"] if self.is_reth else []), genesis)


def run(command: list[str]) -> tuple[float, str]:
    """Returns the seconds that a command takes, and its output."""
    start = time.perf_counter()
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"error: {shlex.join(command)} has failed:\n{(done.stdout + done.stderr)[-2000:]}")
    return time.perf_counter() - start, done.stdout


def request(method: str, *params: object) -> bytes:
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}, separators=(",", ":")).encode()


class Client:
    """A connection to one port, which the system chooses."""

    def __init__(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self.link = http.client.HTTPConnection("127.0.0.1", self.port, timeout=300)

    def send(self, body: bytes) -> Any:
        def text(data: bytes) -> bytes:
            return base64.urlsafe_b64encode(data).rstrip(b"=")

        claims = text(b'{"alg":"HS256"}') + b"." + text(b'{"iat":%d}' % time.time())
        token = claims + b"." + text(hmac.digest(SECRET, claims, "sha256"))
        self.link.request("POST", "/", body, {"Content-Type": "application/json", "Authorization": b"Bearer " + token})
        answer = json.load(self.link.getresponse())
        if "result" not in answer:
            sys.exit(f"error: {json.loads(body)['method']} has failed: {answer}")
        return answer["result"]

    def ask(self, method: str, *params: object) -> Any:
        return self.send(request(method, *params))


@contextmanager
def serving(command: list[str], log: Path, *clients: Client) -> Iterator[int]:
    """Runs a server until the block ends, and gives its process id when it answers all clients."""
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            waiting, deadline = list(clients), time.monotonic() + START_S
            while waiting:
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"error: {shlex.join(command)} does not start:\n{log.read_text()[-2000:]}")
                try:
                    waiting[-1].ask("eth_chainId")
                    waiting.pop()
                except OSError:
                    waiting[-1].link.close()
                    time.sleep(0.05)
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
        answers = [self.engine.send(payload), self.engine.send(choice)["payloadStatus"]]
        took = time.perf_counter() - start
        if any(it["status"] != "VALID" for it in answers):
            sys.exit(f"error: {self.name} does not accept block {int(json.loads(payload)['params'][0]['blockNumber'], 16)}: {answers}")
        return took

    def peak_mib(self) -> int:
        status = Path(f"/proc/{self.pid}/status").read_text().split()
        return int(status[status.index("VmHWM:") + 1]) // 1024


@contextmanager
def started(program: Program, genesis: Path, folder: Path, *options: object) -> Iterator[Node]:
    """A new process on the database `data` in `folder`. It has read none of the state."""
    data, secret, rpc, engine = folder / "data", folder / "secret", Client(), Client()
    secret.write_text(SECRET.hex())
    os.sync()
    ports = ["--http", "--http.port", rpc.port, "--authrpc.port", engine.port, "--authrpc.jwtsecret", secret]
    chain = ["--chain", genesis] if program.is_reth else []
    with serving(program.command("node", data, *chain, *ports, *options), folder / "log", rpc, engine) as pid:
        # This resets the peak of the memory, which could be that of parsing the genesis file.
        Path(f"/proc/{pid}/clear_refs").write_text("5")
        yield Node(program.name, pid, rpc, engine)
