"""Bitcoin Core, a peg of version 3 with four operators, and a plain chain on loopback. For `dev/measure-payments`."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import signal
import subprocess
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from loopback_shop import free_port

CHAIN_ID = 7001
WEI_PER_SAT = 10**10
# The first account of development nodes. `warpline load` pays with it, and `warpline dev` signs for it.
PAYER = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
PAYER_KEY = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
# The secret keys 1 and 2 as WIF.
BITCOIN_KEYS = [
    "cMahea7zqjxrtgAbB7LSGbcQUr1uX1ojuat9jZodMN87JcbXMTcA",
    "cMahea7zqjxrtgAbB7LSGbcQUr1uX1ojuat9jZodMN87K7XCyj5v",
]
OPERATORS = ["operator-a", "operator-b", "operator-c", "operator-d"]
# With the usual gas limit and one block a second, the gas limit or the mempool would decide the rate of both chains.
BLOCK_MS = 250
GAS_LIMIT = 10**9
PATIENCE_S = 120

T = TypeVar("T")


class Refused(Exception):
    """A server or a command reports an error."""


def until(what: str, look: Callable[[], T | None], pause_s: float = 0.1) -> T:
    """The first true result of `look`. Servers may be down meanwhile."""
    end, failure = time.monotonic() + PATIENCE_S, "none"
    while time.monotonic() < end:
        try:
            if found := look():
                return found
        except (OSError, Refused) as error:
            failure = str(error)
        time.sleep(pause_s)
    raise Refused(f"{what}: not within {PATIENCE_S} s; last error: {failure}")


def request(url: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Gets or posts JSON. It uses no proxy."""
    parts = urllib.parse.urlsplit(url)
    with contextlib.closing(
        http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=PATIENCE_S)
    ) as connection:
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, parts.path or "/", data, {"content-type": "application/json", **(headers or {})})
        answer = connection.getresponse()
        if answer.status != 200:
            raise Refused(f"{parts.path}: status {answer.status}: {answer.read().decode()}")
        return json.load(answer)


class Rpc:
    """A server of JSON-RPC on a free port."""

    def __init__(self, login: str = "") -> None:
        self.port = free_port()
        self.url = f"http://{login and login + '@'}127.0.0.1:{self.port}"
        self.headers = {"authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}

    def __call__(self, method: str, *params: object) -> Any:
        return self.each(method, [params])[0]

    def each(self, method: str, all_params: Sequence[Sequence[object]]) -> list[Any]:
        """Calls a method with each list of parameters, in one batch."""
        calls = [{"jsonrpc": "2.0", "id": at, "method": method, "params": it} for at, it in enumerate(all_params)]
        answers = sorted(request(self.url, calls, self.headers), key=lambda it: it["id"])
        for answer in answers:
            if answer.get("error"):
                raise Refused(f"{method}: {answer['error']}")
        return [answer["result"] for answer in answers]


class Processes:
    """Runs programs in one folder. `close` ends all of them."""

    def __init__(self, program: str, folder: pathlib.Path) -> None:
        self.program, self.folder = program, folder
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # The user's settings must not change what is measured.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "TMPDIR": str(folder), "WARPLINE_DNS": ""}

    def run(self, line: str) -> str:
        """The output of a command of `warpline`."""
        command = [self.program, *line.split()]
        done = subprocess.run(
            command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=600
        )
        if done.returncode:
            raise Refused(f"warpline {line}: {done.stderr}")
        return done.stdout

    def start(self, name: str, line: str, program: str | None = None) -> None:
        with (self.folder / f"{name}.log").open("w") as log:
            command = [program or self.program, *line.split()]
            self.running[name] = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def log(self, name: str) -> str:
        text = (self.folder / f"{name}.log").read_text()
        if self.running[name].poll() is not None:
            raise SystemExit(f"{name} has ended: {text[-2000:]}")
        return text

    def cpu_s(self, *names: str) -> float:
        """The processor time of these processes so far."""
        rows = [pathlib.Path(f"/proc/{self.running[it].pid}/stat").read_text().rsplit(")")[-1].split() for it in names]
        return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")

    @contextlib.contextmanager
    def only(self, *names: str) -> Iterator[None]:
        """Suspends all other processes, so that they take no processor time."""
        others = [process for name, process in self.running.items() if name not in names]
        for process in others:
            process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for process in others:
                process.send_signal(signal.SIGCONT)

    def stop(self, name: str) -> None:
        """Lets a process write its data and end."""
        self.running[name].terminate()
        self.running[name].wait(PATIENCE_S)
        del self.running[name]

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()


class Bitcoin:
    """Bitcoin Core on regtest, with a wallet of one P2WPKH coin."""

    def __init__(self, processes: Processes, program: str) -> None:
        self.rpc = Rpc("user:password")
        (processes.folder / "bitcoin").mkdir()
        line = f"-regtest -listen=0 -connect=0 -datadir=bitcoin -rpcuser=user -rpcpassword=password -rpcport={self.rpc.port}"
        processes.start("bitcoind", line, program)
        until("Bitcoin Core's start", lambda: processes.log("bitcoind") and self.rpc("getblockchaininfo"))
        self.address = self.address_of(f"wpkh({BITCOIN_KEYS[0]})")
        self.coin = ({"txid": self.rpc("getblock", self.mine(101)[0])["tx"][0], "vout": 0}, 50 * 10**8)

    def address_of(self, descriptor: str) -> str:
        checksum = self.rpc("getdescriptorinfo", descriptor)["checksum"]
        return str(self.rpc("deriveaddresses", f"{descriptor}#{checksum}")[0])

    def mine(self, blocks: int = 1) -> Any:
        return self.rpc("generatetoaddress", blocks, self.address)

    def send(self, coin: dict[str, Any], outputs: dict[str, int], *details: dict[str, Any]) -> str:
        """Spends a coin, and returns the transaction's ID."""
        raw = self.rpc("createrawtransaction", [coin], [{to: f"{sat / 1e8:.8f}"} for to, sat in outputs.items()])
        signed = self.rpc("signrawtransactionwithkey", raw, BITCOIN_KEYS, details)
        return str(self.rpc("sendrawtransaction", signed["hex"]))

    def pay(self, address: str, sat: int) -> str:
        """Pays with output 0, and keeps the change."""
        coin, value = self.coin
        change = value - sat - 1_000
        sent = self.send(coin, {address: sat, self.address: change})
        self.coin = ({"txid": sent, "vout": 1}, change)
        return sent

    def vsize(self, transaction: str) -> int:
        """The size of a transaction in the mempool, in virtual bytes."""
        return int(self.rpc("getmempoolentry", transaction)["vsize"])


class World:
    """Three of four operators sign. They all read the block maker's node, because each further node would execute
    all blocks again on the same cores."""

    def __init__(self, processes: Processes, bitcoind: str) -> None:
        self.processes, self.bitcoin = processes, Bitcoin(processes, bitcoind)
        self.peg, self.plain, self.wallet = Rpc(), Rpc(), Rpc()
        self.operators = {name: f"127.0.0.1:{free_port()}" for name in OPERATORS}
        self.describe()
        self.start()
        line = f"peg address peg.toml {PAYER} --key payer.key --operator http://{self.operators[OPERATORS[0]]}"
        self.deposit_address = until("a deposit address", lambda: processes.run(line).strip())

    def describe(self) -> None:
        run, folder = self.processes.run, self.processes.folder
        (folder / "payer.key").write_text(PAYER_KEY)
        keys = [run(f"peg key {name}.key").split()[2] for name in ["maker", "emergency", *OPERATORS]]
        created = run(
            f"peg init peg.toml --network regtest --confirmations 1 --chain-id {CHAIN_ID} --threshold 3"
            f" --makers {keys[0]} --emergency {keys[1]} --operators {','.join(keys[2:])}"
        )
        treasury = self.bitcoin.pay(created.split("treasury: ")[1].split()[0], 1_000_000)
        self.bitcoin.mine()
        run(f"peg start peg.toml {treasury}:0 --bitcoin {self.bitcoin.rpc.url}")
        genesis = json.loads(run("peg genesis peg.toml"))
        genesis["gasLimit"], genesis["config"]["equalTimestamps"] = hex(GAS_LIMIT), True
        (folder / "peg.json").write_text(json.dumps(genesis))
        # The plain chain has the same rules, but no peg contract.
        genesis["alloc"] = {to: it for to, it in genesis["alloc"].items() if int(to, 16) != int.from_bytes(b"PEG")}
        # Each run of `warpline load` gives away half of these coins.
        genesis["alloc"][PAYER] = {"balance": hex(2**15 * 10**8 * WEI_PER_SAT)}
        (folder / "plain.json").write_text(json.dumps(genesis))

    def start(self) -> None:
        processes, bitcoin = self.processes, self.bitcoin.rpc.url
        peg = f"--peg.config peg.toml --peg.maker-key maker.key --peg.alone --peg.bitcoin {bitcoin}"
        for name, node, more in ("peg", self.peg, peg), ("plain", self.plain, ""):
            line = f"node --chain {name}.json --datadir {name} --http --http.port {node.port} --mine {BLOCK_MS}ms"
            processes.start(name, f"{line} {more}")
        processes.start("wallet", f"dev --port {self.wallet.port} --chain-id {CHAIN_ID} --base-fee 1")
        nodes = {"peg": self.peg, "plain": self.plain, "wallet": self.wallet}
        until(
            "the nodes' start", lambda: all([processes.log(name), node("eth_chainId")] for name, node in nodes.items())
        )
        for name, address in self.operators.items():
            peers = " ".join(f"--peer http://{it}" for it in self.operators.values() if it != address)
            line = (
                f"peg operate peg.toml --key {name}.key --datadir {name} --listen {address} --turn 3s --sweep-every 1"
            )
            processes.start(name, f"{line} --bitcoin {bitcoin} --rpc {self.peg.url} {peers}")

    def balance_sat(self, account: str) -> float:
        return int(self.peg("eth_getBalance", account, "latest"), 16) / WEI_PER_SAT

    def await_final(self, number: int) -> None:
        def is_final() -> bool:
            block = self.peg("eth_getBlockByNumber", "finalized", False)
            return bool(block) and int(block["number"], 16) >= number

        until(f"the finality of block {number}", is_final, 0.005)

    def finality_lags(self, stop: threading.Event) -> list[float]:
        """The seconds from the appearance of each block with transactions to its finality, until `stop` is set."""
        waiting: dict[int, float] = {}
        lags, head = [], int(self.peg("eth_blockNumber"), 16)
        while not stop.wait(0.05):
            last, head = head, int(self.peg("eth_blockNumber"), 16)
            waiting |= dict.fromkeys(range(last + 1, head + 1), time.monotonic())
            # A full block is too large to ask for it so often.
            final = max(it["decision"]["finalized"]["block"] for it in self.peg("eth_getCertificates")["certificates"])
            lags += [(it, time.monotonic() - waiting.pop(it)) for it in list(waiting) if it <= final]
        for number, seen in waiting.items():
            self.await_final(number)
            lags.append((number, time.monotonic() - seen))
        return [lag for it, lag in lags if int(self.peg("eth_getBlockTransactionCountByNumber", hex(it)), 16)]

    def sweep(self) -> int:
        """Mines the next sweep, and returns its size in virtual bytes."""
        (sweep,) = until("a sweep", lambda: self.bitcoin.rpc("getrawmempool"))
        vsize = self.bitcoin.vsize(sweep)
        self.bitcoin.mine()
        return vsize

    def send(self, to: str, sat: int, gas: int = 21_000) -> tuple[float, Any]:
        """Pays at the price of gas that the node suggests. Returns the seconds until `finalized`, and the receipt."""
        fields = {"from": PAYER, "to": to, "value": hex(sat * WEI_PER_SAT), "gas": hex(gas), "chainId": hex(CHAIN_ID)}
        tip, price = self.peg("eth_maxPriorityFeePerGas"), self.peg("eth_gasPrice")
        fields |= {"maxPriorityFeePerGas": tip, "maxFeePerGas": hex(2 * int(price, 16))}
        raw = self.wallet(
            "eth_signTransaction", fields | {"nonce": self.peg("eth_getTransactionCount", PAYER, "latest")}
        )
        begun = time.monotonic()
        sent = self.peg("eth_sendRawTransaction", raw)
        receipt = until("a receipt", lambda: self.peg("eth_getTransactionReceipt", sent), 0.005)
        if receipt["status"] != "0x1":
            raise Refused(f"a transaction has failed: {receipt}")
        self.await_final(int(receipt["blockNumber"], 16))
        return time.monotonic() - begun, receipt
