"""Starts Bitcoin Core, ElectrumX, Electrum and shops on loopback, for the tests in this folder."""

import base64
import contextlib
import http.server
import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

# A wait ends with its event. This limit only ends a test that hangs.
DEADLINE_S = 600
LOGIN = "test:test"
TPUB = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba"
# On regtest, Electrum 4.3 assumes 180 sat/vB, and LDK then refuses its payments.
START_ELECTRUM = """
import runpy, shutil, electrum.lnworker as a, electrum.simple_config as b
a.FEERATE_REGTEST_HARDCODED = b.FEERATE_REGTEST_HARDCODED = 2_000
runpy.run_path(shutil.which("electrum"), run_name="__main__")
"""
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Refusal(Exception):
    """A server refuses a request."""


def sat(btc: float | str) -> int:
    return round(float(btc) * 1e8)


def btc(satoshis: int) -> str:
    return f"{satoshis / 1e8:.8f}"


def post(url: str, authorization: str, body: bytes | None) -> tuple[int, bytes]:
    headers = {"authorization": authorization, "content-type": "application/json"}
    try:
        with WITHOUT_PROXY.open(urllib.request.Request(url, body, headers), timeout=DEADLINE_S) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def post_rpc(port: int, body: bytes) -> tuple[int, bytes]:
    return post(f"http://127.0.0.1:{port}", "Basic " + base64.b64encode(LOGIN.encode()).decode(), body)


def rpc(port: int, method: str, params: object) -> Any:
    request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    answer = json.loads(post_rpc(port, json.dumps(request).encode())[1])
    if answer.get("error"):
        raise Refusal(f"{method}: {answer['error']}")
    return answer["result"]


class Machine:
    """The folder, the ports and the processes of a test."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.children: list[subprocess.Popen[bytes]] = []
        self.ports: set[int] = set()
        self.has_ended = threading.Event()

    def port(self) -> int:
        """A free port below those that the system gives to connections."""
        for port in range(20_000 + os.getpid() % 100 * 100, 32_000):
            with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
                if port not in self.ports:
                    self.ports.add(port)
                    return port
        raise AssertionError("no free port")

    def spawn(self, name: str, command: list[object], **variables: str) -> subprocess.Popen[bytes]:
        with open(self.folder / f"{name}.log", "w") as log:
            words, environment = [str(word) for word in command], {**os.environ, "NO_COLOR": "1", **variables}
            child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        self.children.append(child)
        return child

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def show_logs(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            print(f"--- {log.name}", *self.log(log.stem).splitlines()[-12:], sep="\n", file=sys.stderr)

    def until(self, event: str, look: Callable[[], T | None]) -> T:
        end, failure = time.monotonic() + DEADLINE_S, None
        while time.monotonic() < end and not self.has_ended.is_set():
            try:
                if found := look():
                    return found
            except (OSError, Refusal) as error:
                failure = error
            time.sleep(0.3)
        raise AssertionError(f"waited in vain for this: {event} ({failure})")

    def end(self) -> None:
        self.has_ended.set()
        for child in self.children:
            child.kill()
            child.wait()


class Core:
    """Bitcoin Core without peers. Its rewards go to a script that needs no signature."""

    def __init__(self, machine: Machine, program: Path, *more: str) -> None:
        self.port, self.spent_rewards, self.turn = machine.port(), 0, threading.Lock()
        (folder := machine.folder / "core").mkdir()
        user, password = LOGIN.split(":")
        options = f"-regtest -txindex -listen=0 -connect=0 -dnsseed=0 -rpcuser={user} -rpcpassword={password}"
        machine.spawn("core", [program, *options.split(), *more, f"-rpcport={self.port}", f"-datadir={folder}"])
        machine.until("Bitcoin Core runs", lambda: self("getmempoolinfo")["loaded"])
        self.miner = self("decodescript", "51")["segwit"]["address"]
        self.mine(120)

    def __call__(self, method: str, *params: object) -> Any:
        return rpc(self.port, method, params)

    def mine(self, blocks: int = 1) -> None:
        self("generatetoaddress", blocks, self.miner)

    def pay(self, address: str, satoshis: int) -> None:
        with self.turn:
            self.spent_rewards += 1
            reward = self("getblock", self("getblockhash", self.spent_rewards))["tx"][0]
        outputs = [{address: btc(satoshis)}, {self.miner: btc(sat(50) - satoshis - 500)}]
        plain = self("createrawtransaction", [{"txid": reward, "vout": 0}], outputs)
        version, body, lock_time = plain[:8], plain[8:-8], plain[-8:]
        self("sendrawtransaction", f"{version}0001{body}010151{lock_time}")


class LossyNode(http.server.ThreadingHTTPServer):
    """Passes requests to Bitcoin Core, but loses the first transaction that pays a marked address."""

    daemon_threads = True

    def __init__(self, core: Core) -> None:
        self.marked: set[str] = set()
        self.lost: list[str] = []
        node = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                status, answer = node.swallow(core, json.loads(body)) or post_rpc(core.port, body)
                self.send_response(status)
                self.send_header("content-length", str(len(answer)))
                self.send_header("connection", "close")
                self.end_headers()
                self.wfile.write(answer)

            def log_message(self, format: str, *args: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def swallow(self, core: Core, request: Any) -> tuple[int, bytes] | None:
        if self.lost or not isinstance(request, dict) or request["method"] != "sendrawtransaction":
            return None
        transaction = core("decoderawtransaction", request["params"][0])
        if not any(output["scriptPubKey"].get("address") in self.marked for output in transaction["vout"]):
            return None
        self.lost.append(transaction["txid"])
        return 200, json.dumps({"id": request["id"], "error": None, "result": transaction["txid"]}).encode()

    def handle_error(self, request: object, client_address: object) -> None:
        """A shop that stops breaks its connections."""


def start_server(machine: Machine, environment: Path, core: Core) -> int:
    """Starts the ElectrumX of a virtual environment, and returns its port."""
    port = machine.port()
    (folder := machine.folder / "server").mkdir()
    machine.spawn(
        "server",
        [environment / "bin/python", environment / "bin/electrumx_server"],
        COIN="Bitcoin",
        NET="regtest",
        DB_DIRECTORY=str(folder),
        DAEMON_URL=f"http://{LOGIN}@127.0.0.1:{core.port}",
        SERVICES=f"tcp://127.0.0.1:{port}",
        PEER_DISCOVERY="off",
        PEER_ANNOUNCE="",
        BLACKLIST_URL="",
        COST_SOFT_LIMIT="0",
        COST_HARD_LIMIT="0",
        ALLOW_ROOT="1",
    )
    machine.until("ElectrumX runs", lambda: socket.create_connection(("127.0.0.1", port))).close()
    return port


class Electrum:
    """Debian's Electrum: a wallet with a Lightning implementation of its own."""

    def __init__(self, machine: Machine, server_port: int) -> None:
        self.port, lightning_port = machine.port(), machine.port()
        (folder := machine.folder / "electrum/regtest").mkdir(parents=True)
        user, password = LOGIN.split(":")
        network = {"server": f"127.0.0.1:{server_port}:t", "oneserver": True, "auto_connect": False}
        lightning = {"lightning_listen": f"127.0.0.1:{lightning_port}", "lightning_to_self_delay": 144}
        settings = {"config_version": 3, "check_updates": False, "use_exchange_rate": False, **network, **lightning}
        settings |= {"use_gossip": True, "use_recoverable_channels": False, "dynamic_fees": False, "fee_per_kb": 2_000}
        settings |= {"rpcsock": "tcp", "rpcport": self.port, "rpcuser": user, "rpcpassword": password}
        (folder / "config").write_text(json.dumps(settings))
        command = ["/usr/bin/python3", "-c", START_ELECTRUM, "daemon", "--regtest", "-v", "-D", folder.parent]
        machine.spawn("electrum", [*command])
        machine.until("Electrum runs", lambda: self("version"))
        self("create")
        self("load_wallet")
        self.node = self("nodeid").split("@")[0] + f"@127.0.0.1:{lightning_port}"

    def __call__(self, method: str, **params: object) -> Any:
        return rpc(self.port, method, params)

    def channel(self, point: str) -> Any:
        return next(channel for channel in self("list_channels") if channel["channel_point"] == point)


class Shop:
    """A shop with a Lightning node. Its wallet is the branch `branch` of one key."""

    def __init__(self, machine: Machine, program: list[object], core: Core, name: str, branch: int) -> None:
        self.machine, self.program, self.core, self.name = machine, program, core, name
        self.folder, self.wallet = machine.folder / name, f"wpkh({TPUB}/{branch}/*)"
        self.pages, self.api_port, self.lightning_port = machine.port(), machine.port(), machine.port()
        self.node = self.channel = ""

    def init(self, source: list[str], *more: object) -> None:
        listen = f"127.0.0.1:{self.lightning_port}"
        self.till(
            "init",
            self.folder,
            "--network",
            "regtest",
            "--payout",
            self.wallet,
            "--lightning-listen",
            listen,
            *source,
            *more,
        )
        settings = self.folder / "till.toml"
        text = settings.read_text().replace(':9740"', f':{self.pages}"').replace(':9741"', f':{self.api_port}"')
        # Prices are in satoshis. If the shop asks for a rate anyway, the request stays on this machine.
        rates = (f'\n[[rates]]\nurl = "http://127.0.0.1:{self.pages}/{number}"\npath = "rate"\n' for number in range(3))
        settings.write_text(text + "".join(rates))

    def begin(self, *arguments: object) -> subprocess.Popen[bytes]:
        return self.machine.spawn(f"{self.name}-{arguments[0]}", [*self.program, *arguments])

    def printed(self, command: str) -> str:
        return self.machine.log(f"{self.name}-{command}")

    def finish(self, command: str, process: subprocess.Popen[bytes]) -> str:
        self.machine.until(f"{self.name}: {command} ends", lambda: process.poll() is not None)
        assert process.returncode == 0, f"{self.name}: {command} fails: {self.printed(command)}"
        return self.printed(command)

    def till(self, *arguments: object) -> str:
        """Runs a command that must succeed, and returns its output."""
        return self.finish(str(arguments[0]), self.begin(*arguments))

    def start(self) -> None:
        self.process = self.begin("serve", self.folder)

        def node() -> re.Match[str] | None:
            assert self.process.poll() is None, self.printed("serve")
            return re.search(r"^node +(\S+)", self.printed("serve"), re.MULTILINE)

        self.node = self.machine.until(f"{self.name} runs", node)[1]
        self.machine.until(f"{self.name} answers", lambda: self.api("/lightning/BTC/balance"))

    def stop(self) -> None:
        self.process.terminate()
        self.finish("serve", self.process)

    def api(self, path: str, body: object = None) -> Any:
        key = json.loads((self.folder / "api.json").read_text())["key"]
        url = f"http://127.0.0.1:{self.api_port}/api/v1/stores/till{path}"
        status, answer = post(url, f"token {key}", None if body is None else json.dumps(body).encode())
        if status != 200:
            raise Refusal(f"{path}: {answer!r}")
        return json.loads(answer)

    def invoice(self, satoshis: int, method: str) -> tuple[str, str]:
        """Makes an invoice. Returns its path, and its destination for one way to pay."""
        made = self.machine.until(
            "an invoice", lambda: self.api("/invoices", {"amount": str(satoshis), "currency": "SATS"})
        )
        path = f"/invoices/{made['id']}"

        def destination() -> str | None:
            ways = self.api(f"{path}/payment-methods")
            return next((way["destination"] for way in ways if way["paymentMethodId"] == method), None)

        return path, self.machine.until(f"{self.name} offers {method}", destination)

    def await_settled(self, path: str) -> None:
        self.machine.until(f"{self.name} settles {path}", lambda: self.api(path)["status"] == "Settled")

    def addresses(self) -> list[str]:
        """The addresses that a wallet with a gap limit of 1,000 watches at first."""
        descriptor = self.core("getdescriptorinfo", self.wallet)["descriptor"]
        return list(self.core("deriveaddresses", descriptor, 999))

    def in_wallet(self) -> int:
        """The satoshis in the merchant's wallet, according to Bitcoin Core."""
        # Bitcoin Core refuses a scan during another one.
        scan = self.machine.until(
            "a scan", lambda: self.core("scantxoutset", "start", [{"desc": self.wallet, "range": 999}])
        )
        return sat(scan["total_amount"])
