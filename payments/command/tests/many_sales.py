#!/usr/bin/env python3
"""Sells in a row, while every outside service needs 200 ms and refuses each tenth request.

The services are the chain source, four sources of rates and the web shop that gets the webhooks. Debian's Electrum
pays each second sale by Lightning, over a slow connection. The others are paid on chain. No invoice is asked for twice. At
the end, the books must agree with Bitcoin Core and with Electrum's side of the channel.

`.ci/run tools build` installs Electrum, and makes target/debug/warpline and target/electrumx. `dev/install-bitcoind` prints
the path of Bitcoin Core. 200 sales take about ten minutes.
"""

import argparse
import csv
import json
import statistics
import time
from pathlib import Path

from distant_servers import Esplora, Faults, distant_electrum, distant_peer, serve_http
from electrum_world import FOR_ELECTRUMX, Electrum, Shop, start_server
from harness.bitcoin import LOGIN, Core, btc
from harness.processes import Machine

CHANNEL = 16_000_000
# At this price in EUR, a cent is ten satoshis.
RATE = 100_000


def source_options(name: str, core: Core, server_port: int, faults: Faults) -> list[str]:
    if name == "node":
        port = serve_http(faults, lambda _, body: core.post(body))
        return ["--node", f"127.0.0.1:{port}", "--node-login", LOGIN]
    if name == "electrum":
        return ["--electrum", f"tcp://127.0.0.1:{distant_electrum(server_port, faults)}"]
    return ["--esplora", f"http://127.0.0.1:{serve_http(faults, Esplora(core).answer)}"]


class Market:
    """A shop with its services, and a customer with a channel to it."""

    def __init__(self, machine: Machine, options: argparse.Namespace) -> None:
        self.machine, self.faults = machine, Faults()
        self.core = core = Core(machine, options.bitcoind.resolve(), *FOR_ELECTRUMX)
        server_port = start_server(machine, options.electrumx.absolute(), core)
        self.electrum = electrum = Electrum(machine, server_port)
        self.shop = shop = Shop(machine, [options.warpline.resolve(), "till"], core, "shop", 0)
        shop.init(source_options(options.source, core, server_port, self.faults))
        settings = shop.folder / "till.toml"
        text = settings.read_text().split("[[rates]]")[0].replace("private_webhooks = false", "private_webhooks = true")
        ports = [serve_http(Faults(), lambda *_: (200, json.dumps({"rate": RATE}).encode())) for _ in range(4)]
        settings.write_text(text + "".join(f'[[rates]]\nurl = "http://127.0.0.1:{it}"\npath = "rate"\n' for it in ports))
        shop.start()
        self.notified: set[str] = set()
        shop.api("/webhooks", {"url": f"http://127.0.0.1:{serve_http(Faults(), self.notify)}"})

        core.pay(electrum("getunusedaddress"), 2 * CHANNEL)
        core.mine()
        machine.until("Electrum has coins", lambda: float(electrum("getbalance")["confirmed"]))
        peer = shop.node.replace(f":{shop.lightning_port}", f":{distant_peer(shop.lightning_port)}")
        self.channel = electrum("open_channel", connection_string=peer, amount=btc(CHANNEL))
        machine.until("a funding transaction", lambda: core("getrawmempool"))
        core.mine(7)
        machine.until("an open channel", lambda: electrum.channel(self.channel)["state"] == "OPEN")

    def notify(self, _: str, body: bytes) -> tuple[int, bytes]:
        if (event := json.loads(body))["type"] == "InvoiceSettled":
            self.notified.add(event["invoiceId"])
        return 200, b""

    def sell(self, cents: int, method: str) -> float:
        """Returns the seconds from the payment to the status `Settled`."""
        shop, core = self.shop, self.core
        path = "/invoices/" + shop.api("/invoices", {"amount": f"{cents / 100:.2f}", "currency": "EUR"})["id"]

        def destination() -> str | None:
            return next((it["destination"] for it in shop.api(f"{path}/payment-methods") if it["paymentMethodId"] == method), None)

        to = self.machine.until(f"{path} offers {method}", destination)
        if method == "BTC-LN":
            # A payer that lacks two blocks would offer too early a deadline.
            self.machine.until("blocks", lambda: self.electrum("getinfo")["blockchain_height"] >= core("getblockcount") - 1)
            start = time.monotonic()
            assert self.electrum("lnpay", invoice=to, timeout=300)["success"], path
        else:
            start = time.monotonic()
            core.pay(to, 10 * cents)
            core.mine()
        shop.await_settled(path)
        return time.monotonic() - start


def run(machine: Machine, options: argparse.Namespace) -> None:
    market = Market(machine, options)
    shop, methods = market.shop, {"BTC-CHAIN": "wallet", "BTC-LN": "lightning"}
    sold, waits_s = dict.fromkeys(methods.values(), 0), {method: list[float]() for method in methods}
    for number in range(options.sales):
        cents, method = 2_500 + 7 * number, list(methods)[number % 2]
        waits_s[method].append(market.sell(cents, method))
        sold[methods[method]] += 10 * cents
    machine.until("all notifications", lambda: len(market.notified) == options.sales)
    machine.until("Electrum agrees", lambda: market.electrum.channel(market.channel)["remote_balance"] == sold["lightning"])
    rows = list(csv.DictReader(line for line in shop.till("books", "--directory", shop.folder).splitlines() if "," in line))
    books = {account: sum(float(row["satoshis"]) for row in rows if row["to"] == account) for account in sold}
    assert len(rows) == options.sales and books == sold, f"{len(rows)} rows with {books}, but sold {sold}"
    assert shop.in_wallet() == sold["wallet"]
    print(f"{options.sales} sales are settled and notified. Books and wallets have {sold}.")
    print(f"The source got {market.faults.requests} requests.")
    for method, waits in waits_s.items():
        print(f"{method}: settled after {statistics.median(waits):.1f} s in the median, and {max(waits):.1f} s at most")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warpline", type=Path, help="a build with the feature `payments`")
    parser.add_argument("bitcoind", type=Path)
    parser.add_argument("electrumx", type=Path, help="a virtual environment with the package e-x")
    parser.add_argument("--source", choices=["node", "electrum", "esplora"], default="esplora")
    # Each payment on chain spends one reward of 50 bitcoin, and regtest has 149 of these.
    parser.add_argument("--sales", type=int, choices=range(2, 291), default=200, metavar="2..290")
    options = parser.parse_args()
    with Machine("sales") as machine:
        run(machine, options)


if __name__ == "__main__":
    main()
