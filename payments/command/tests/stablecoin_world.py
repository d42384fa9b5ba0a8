"""A chain with issued euros, a service, and its paywall behind a caching nginx, all on loopback."""

import base64
import csv
import json
import os
import re
import time

import eth_abi
import requests
from eth_account import Account
from eth_utils import keccak
from harness.net import Handler, MockServer, Rpc, free_port
from harness.processes import kill
from harness.till import call_store, configure, use_loopback

ISSUER = Account.from_key("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80")
SELLER = "0x" + "5e" * 20
CHANNELS = ["0x4020074e9dF2ce1deE5A9C1b5c3f541D02a10003", "0x4020806089470a89826cB9fB1f4059150b550004"]
SAT = "0x5A70000000000000000000000000000000000000"
# With 18 decimals, a deposit has more than 64 bits.
PRICE = 5 * 10**17
TRANSFER = "address from,address to,uint256 value,uint256 validAfter,uint256 validBefore,bytes32 nonce"
NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    proxy_cache_path cache keys_zone=all:1m; proxy_cache all; proxy_cache_valid any 10m;
    add_header X-Cache $upstream_cache_status;
    server {
        listen 127.0.0.1:%d;
        location / { proxy_pass http://127.0.0.1:%d; }
        location /free { proxy_pass http://127.0.0.1:%d; }
    }
}
"""


class Service(Handler):
    def do_GET(self):
        self.read_body()
        status = {"/missing": 404, "/moved": 301, "/order": 303}.get(self.path, 200)
        body = b'{"price": 100000}' if self.path == "/rate" else b"Sunny" * (status == 200)
        headers = {"cache-control": "public, max-age=600", "x-accel-expires": "600"}
        headers |= {"access-control-allow-origin": "*", "location": f"http://{self.headers['host']}/forecast"}
        if self.path.startswith("/used/"):
            headers["settlement-overrides"] = json.dumps({"amount": self.path[6:] + "%"})
        if self.path == "/slow":
            self.server.meanwhile()
        self.reply(status, body, headers)

    do_POST = do_OPTIONS = do_GET


class World:
    def __init__(self, machine, program):
        self.machine, self.program, self.folder = machine, program, machine.folder / "till"
        self.node, self.gate, self.proxy, self.api = (free_port() for _ in range(4))
        self.url, self.chain, self.process = f"http://127.0.0.1:{self.proxy}", f"http://127.0.0.1:{self.node}", None
        (state := machine.folder / "contracts.json").write_text(self.till("contracts", "--set", "2"))
        machine.spawn("node", [program, "dev", "--port", self.node, "--base-fee", 500_000, "--no-priority-fee", "--load-state", state])
        machine.until("the node runs", lambda: self.rpc("eth_chainId"))
        arguments = eth_abi.encode(["string", "string", "uint8", "bool"], ["Test Euro", "TEUR", 18, False])
        self.token = self.transact(data=self.till("contracts", "--issued-money").strip() + arguments.hex())["contractAddress"]
        for account in SELLER, *CHANNELS:
            self.call("allow(address)", account)
        self.service = MockServer(Service)
        self.upstream, self.options = self.service.server_port, []
        self.till("init", self.folder, "--network", "regtest", "--currency", "EUR", "--chain", self.chain)
        configure(self.folder, f'[[chain.tokens]]\naddress = "{self.token}"\ncurrency = "EUR"\nreceiver = "{SELLER}"\n')
        use_loopback(self.folder, free_port(), self.api, f"http://127.0.0.1:{self.service.server_port}/rate")
        (machine.folder / "nginx.conf").write_text(NGINX % (self.proxy, self.gate, self.service.server_port))
        machine.spawn("nginx", ["nginx", "-p", machine.folder, "-c", "nginx.conf", "-e", "stderr"])
        self.restart()
        self.sponsor = re.search(r"fees +(\w+)", machine.log("gate"))[1]

    def till(self, *words):
        return self.machine.run(self.program, "till", *words, timeout_s=600)

    def restart(self):
        if self.process:
            kill(self.process)
        places = ["--upstream", f"http://127.0.0.1:{self.upstream}", "--listen", f"127.0.0.1:{self.gate}", "--chain", self.chain]
        self.process = self.machine.spawn("gate", [self.program, "till", "gate", self.folder, "--price", "0.50 EUR", *places, *self.options])
        self.read_offers()
        self.exact_offer(self.token)

    def read_offers(self):
        header = self.machine.until("the gate runs", lambda: self.get("/forecast").headers.get("payment-required"))
        self.offers = json.loads(base64.b64decode(header))["accepts"]

    def exact_offer(self, token):
        """A gate that has just started offers a token only once it has polled it, and bitcoin once it has a rate."""
        def find():
            found = [it for it in self.offers if (it["scheme"], it["asset"]) == ("exact", token.lower())]
            if not found:
                self.read_offers()
            return found

        [offer] = self.machine.until(f"an offer in {token}", find)
        return offer

    def rpc(self, method, *params):
        return Rpc(f"http://127.0.0.1:{self.node}").call(method, *params)

    def transact(self, **fields):
        sent = self.rpc("eth_sendTransaction", {"from": ISSUER.address, **fields})
        receipt = self.machine.until("a block", lambda: self.rpc("eth_getTransactionReceipt", sent))
        assert receipt["status"] == "0x1", receipt
        return receipt

    def call(self, function, *values, token=None):
        data = keccak(text=function)[:4] + eth_abi.encode(re.findall(r"\w+", function)[1:], values)
        self.transact(to=token or self.token, data="0x" + data.hex())

    def balance(self, account, token=None):
        return int(self.rpc("eth_call", {"to": token or self.token, "data": "0x70a08231" + account[2:].zfill(64)}, "latest"), 16)

    def payer(self, purchases):
        """An account with euros, and without coins."""
        account = Account.create()
        self.call("allow(address)", account.address)
        self.call("issue(address,uint256)", account.address, purchases * PRICE)
        return account

    def payment(self, payer, token=None, **changes):
        offer = self.exact_offer(token or self.token)
        terms = {"from": payer.address, "to": offer["payTo"], "value": offer["amount"], "validAfter": "0"}
        terms |= {"validBefore": str(int(time.time()) + 86_400), "nonce": "0x" + os.urandom(32).hex(), **changes}
        domain = {"name": offer["extra"]["name"], "version": "1", "chainId": 31337, "verifyingContract": offer["asset"]}
        members = [dict(zip(("type", "name"), it.split(), strict=True)) for it in TRANSFER.split(",")]
        signature = payer.sign_typed_data(domain, {"TransferWithAuthorization": members}, terms).signature.to_0x_hex()
        return {"x402Version": 2, "accepted": offer, "payload": {"authorization": terms, "signature": signature}}

    def get(self, path, payment=None):
        headers = payment and {"payment-signature": base64.b64encode(json.dumps(payment).encode())}
        return requests.get(f"http://127.0.0.1:{self.gate}{path}", headers=headers, timeout=600)

    def store(self, path):
        return call_store(self.folder, self.api, f"/{path}")

    def books(self):
        return list(csv.DictReader(self.store("books.csv").splitlines()))
