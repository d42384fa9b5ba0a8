#!/usr/bin/env python3
"""Runs shops against LNbits, its NWC extension and its simulated funding source. Needs the Python that has LNbits."""

import argparse
import contextlib
import csv
import json
import os
import shutil
import sys
import sysconfig
import time
from pathlib import Path

import bolt11
import coincurve
from electrum_world import WalletShop
from harness.net import fetch, free_port, request
from harness.processes import Machine, kill
from harness.till import call_store, use_loopback
from harness.waiting import CallError
from websockets.sync.client import connect

TOOLS = Path(__file__).resolve().parents[3] / "dev/tools"
NWC_REQUEST = 23_194
# The shop demands the feature bits for TLV onions and payment secrets (BOLT 9). FakeWallet omits them.
FEATURES = {bolt11.Feature(bit // 2).name: "required" for bit in (8, 14)}
START_LNBITS = f"""
import os, sys
def stay_on_loopback(event, arguments):
    if event == "socket.getaddrinfo" and os.fsdecode(arguments[0]) not in ("127.0.0.1", "localhost"):
        print("LNbits asks for an outside host:", arguments[0], flush=True)
        os._exit(1)
sys.addaudithook(stay_on_loopback)
os.chdir({sysconfig.get_path("purelib")!r})
import bolt11, uvicorn, lnbits.wallets.fake as fake
def encode(invoice, key):
    if not invoice.features:
        invoice.tags.add(bolt11.TagChar.features, bolt11.Features.from_dict({FEATURES}))
    return bolt11.encode(invoice, key)
fake.encode = encode
uvicorn.run("lnbits.__main__:app", host="127.0.0.1", port=int(os.environ["PORT"]), loop="asyncio")
"""


class LNbits:
    def __init__(self, machine, extension):
        self.machine, self.folder, self.login, self.process = machine, machine.folder / "lnbits", {}, None
        self.port, control, relay = (free_port() for _ in range(3))
        self.url, self.relay = f"http://127.0.0.1:{self.port}", f"ws://127.0.0.1:{relay}"
        # Only the relay of this script is used.
        machine.spawn("relay", ["node", TOOLS / "wallet.test.mjs", control, relay])
        machine.until("the relay runs", lambda: request(f"http://127.0.0.1:{control}", {}))
        shutil.copytree(extension, self.folder / "extensions/nwcprovider")
        self.restart()
        admin = {"username": "admin", "password": "a test password", "password_repeat": "a test password"}
        self.login = {"authorization": "Bearer " + self.api("PUT", "/api/v1/auth/first_install", admin)["access_token"]}
        self.api("PUT", "/api/v1/extension/nwcprovider/enable")
        self.api("POST", "/nwcprovider/api/v1/config", {"relay": self.relay})
        self.customer = self.wallet()
        # The extension reads its relay only at the start.
        self.restart()

    def restart(self):
        if self.process:
            assert self.process.poll() is None, "LNbits has ended"
            kill(self.process)
        nowhere = f"{self.url}/static/missing"
        settings = {
            "BACKEND_WALLET_CLASS": "FakeWallet",
            "DATA_FOLDER": self.folder / "data",
            "EXTENSIONS_PATH": self.folder,
            "ADMIN_UI": "true",
            "BASEURL": self.url,
            "RATE_LIMIT_NO": 10_000,
            # The defaults of the rest name public servers.
            "EXTENSIONS_MANIFESTS": json.dumps([nowhere]),
            "WASM_EXTENSIONS_MANIFESTS": json.dumps([nowhere]),
            "EXTENSIONS_BUILDER_MANIFEST_URL": nowhere,
            "EXTENSIONS_REVIEWS_URL": nowhere,
            "PRICE_AGGREGATOR_URL": nowhere,
            "EXCHANGE_RATE_PROVIDERS": json.dumps([{"name": "local", "api_url": nowhere, "path": "$.price"}]),
        }
        variables = {f"LNBITS_{name}": str(value) for name, value in settings.items()}
        self.process = self.machine.spawn("lnbits", [sys.executable, "-c", START_LNBITS], PORT=str(self.port), **variables)
        self.machine.until("LNbits runs", lambda: self.process.poll() is not None or request(self.url))

    def api(self, method, path, body=None, wallet=None):
        assert self.process.poll() is None, "LNbits has ended"
        status, content = request(self.url + path, body, {"x-api-key": wallet["adminkey"]} if wallet else self.login, method)
        if status >= 300:
            raise CallError(f"{path}: status {status}: {content}")
        return json.loads(content)

    def wallet(self):
        wallet = self.api("POST", "/api/v1/wallet", {"name": "test"})
        self.api("PUT", "/users/api/v1/balance", {"id": wallet["id"], "amount": 10**6})
        return wallet

    def statuses(self, wallet, invoice):
        """The status of each payment of a BOLT 11 invoice. LNbits first asks its funding source about pending ones."""
        payments = self.api("GET", "/api/v1/payments/paginated?recheck_pending=true&limit=200", wallet=wallet)["data"]
        return [it["status"] for it in payments if it["bolt11"] == invoice]


class Merchant(WalletShop):
    """A shop with a wallet of its own in LNbits."""

    def __init__(self, lnbits, program, name, permissions):
        super().__init__(lnbits.machine, program, name)
        secret = coincurve.PrivateKey()
        self.lnbits, self.wallet, self.key = lnbits, lnbits.wallet(), secret.public_key.format()[1:].hex()
        terms = {"permissions": permissions, "description": name, "expires_at": 0, "budgets": []}
        lnbits.api("PUT", f"/nwcprovider/api/v1/nwc/{self.key}", terms, self.wallet)
        pasted, url = self.machine.folder / f"{name}.txt", f"http://127.0.0.1:{self.pages}"
        pasted.write_text(lnbits.api("GET", f"/nwcprovider/api/v1/pairing/{secret.to_hex()}"))
        # FakeWallet knows only mainnet. Without a node or a payout wallet, the shop needs no blocks and no gossip.
        self.till("init", self.folder, "--network", "bitcoin", "--public-url", url, "--lightning-wallet", pasted)
        use_loopback(self.folder, self.pages, self.api_port, url)
        text = (self.folder / "till.toml").read_text()
        assert not [line for line in text.splitlines() if "https://" in line.split("#")[0]], text
        self.start()

    def restart(self):
        self.stop()
        self.start()

    def booked(self, path):
        """The satoshis of each row in the books about an invoice or a payout."""
        rows = csv.DictReader(call_store(self.folder, self.api_port, "/books.csv").splitlines())
        return [int(it["satoshis"]) for it in rows if it["document"] == path.split("/")[-1]]

    def refund(self, invoice):
        """Sells, and claims the refund for a BOLT 11 invoice. Returns the payout's identifier."""
        path = sale(self)
        self.machine.until("a balance", lambda: int(self.api("/lightning/BTC/balance")["offchain"]["local"]))
        payout = self.api(f"{path}/refund", {})["id"]
        self.api(f"/pull-payments/{payout}/payouts", {"destination": invoice, "payoutMethodId": "BTC-LN"})
        return payout

    def abandon(self, minutes):
        terms = {"amount": "5000", "currency": "SATS", "checkout": {"expirationMinutes": minutes}}
        path = "/invoices/" + self.machine.until("an invoice", lambda: self.api("/invoices", terms))["id"]
        return path, self.machine.until("a payment method", lambda: self.api(f"{path}/payment-methods"))[0]["destination"]


def sale(shop):
    path, invoice = shop.invoice(5_000, "BTC-LN")
    shop.lnbits.api("POST", "/api/v1/payments", {"out": True, "bolt11": invoice}, shop.lnbits.customer)
    shop.await_settled(path)
    assert shop.booked(path) == [5_000]
    return path


def refund(shop):
    """The customer gets a refund once, also across a restart."""
    lnbits = shop.lnbits
    invoice = lnbits.api("POST", "/api/v1/payments", {"out": False, "amount": 5_000}, lnbits.customer)["bolt11"]
    path = f"/payouts/{shop.refund(invoice)}"
    shop.machine.until("the refund is paid", lambda: shop.api(path)["state"] == "Completed")
    shop.restart()
    sale(shop)
    assert lnbits.statuses(shop.wallet, invoice) == lnbits.statuses(lnbits.customer, invoice) == ["success"]
    assert (shop.api(path)["state"], shop.booked(path)) == ("Completed", [5_000])


def abandoned_invoices(shop):
    """In a lookup, a failed invoice has a preimage and a time of settlement. A shop without history sees only that."""
    lnbits, until = shop.lnbits, shop.machine.until
    blind = Merchant(lnbits, shop.program[0], "without-history", ["invoice", "lookup"])
    short, long = ([(it, *it.abandon(minutes)) for it in (shop, blind)] for minutes in (1, 600))
    # FakeWallet forgets its invoices, so even the open ones fail.
    lnbits.restart()
    until("the invoices fail", lambda: all(lnbits.statuses(it.wallet, invoice) == ["failed"] for it, _, invoice in short + long))
    sale(shop)
    for it in shop, blind:
        it.restart()
    # An invoice expires only after the shop has asked the wallet about it.
    until("the short invoices end", lambda: all(it.api(path)["status"] != "New" for it, path, _ in short))
    for invoices, status in (short, "Expired"), (long, "New"):
        for it, path, _ in invoices:
            assert (found := (it.api(path)["status"], it.booked(path))) == (status, []), (it.name, found)
    blind.stop()


def open_checkouts(shop):
    """The requests carry the shop's own time, so a slow machine can only lower their count."""
    links = [shop.api(shop.abandon(600)[0])["checkoutLink"] for _ in range(20)]
    times = []
    with connect(shop.lnbits.relay) as relay:
        relay.send(json.dumps(["REQ", "requests", {"kinds": [NWC_REQUEST], "authors": [shop.key]}]))

        def has_a_minute():
            for link in links:
                fetch(link)
            with contextlib.suppress(TimeoutError):
                while message := json.loads(relay.recv(timeout=0)):
                    if message[0] == "EVENT":
                        times.append(message[2]["created_at"])
            return times and times[-1] >= times[0] + 60

        shop.machine.until("the requests of a minute", has_a_minute)
    count = sum(it < times[0] + 60 for it in times)
    print(f"twenty open checkouts cause {count} requests a minute")
    assert count < 60


def refund_without_route(shop):
    """LNbits does not prove that a payment has failed, so the owner decides."""
    tags = {"payment_hash": "01" * 32, "payment_secret": "02" * 32, "description": "refund", "features": FEATURES}
    unsigned = bolt11.Bolt11("bc", int(time.time()), bolt11.Tags.from_dict(tags), bolt11.MilliSatoshi(5_000_000))
    payout = shop.refund(invoice := bolt11.encode(unsigned, "03" * 32))
    path, until = f"/payouts/{payout}", shop.machine.until

    def is_concern():
        return any(it["kind"] == "money" and payout in it["subjects"] for it in shop.api("/concerns"))

    until("the payment fails", lambda: shop.lnbits.statuses(shop.wallet, invoice) == ["failed"])
    until("the refund is a concern", is_concern)
    call_store(shop.folder, shop.api_port, path, method="DELETE")
    until("the concern ends", lambda: not is_concern())
    assert (shop.api(path)["state"], shop.booked(path)) == ("Cancelled", [])
    assert shop.lnbits.statuses(shop.wallet, invoice) == ["failed"]


def main():
    scenarios = {it.__name__: it for it in (sale, refund, abandoned_invoices, open_checkouts, refund_without_route)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warpline", type=Path, help="a build with the feature `payments`")
    parser.add_argument("nwcprovider", type=Path, help="the folder of the extension")
    parser.add_argument("--only", choices=scenarios, nargs="+")
    arguments = parser.parse_args()
    os.environ.update(no_proxy="*")
    with Machine("lnbits") as machine:
        lnbits = LNbits(machine, arguments.nwcprovider)
        permissions = ["info", "invoice", "lookup", "history", "pay", "balance"]
        shop = Merchant(lnbits, arguments.warpline.resolve(), "shop", permissions)
        for name in arguments.only or scenarios:
            scenarios[name](shop)
            print(f"{name}: passed", flush=True)


if __name__ == "__main__":
    main()
