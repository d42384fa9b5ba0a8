"""A hub, a shop and a Lightning payer on the chain of `mistakes.py`. Needs Linux.

Only `peg demo` can open a Lightning channel, so the payer and the hub come from a demo. Their channel is on the demo's own
Bitcoin Core, because the demo mines each transaction at once. All settings name only loopback.
"""

import concurrent.futures
import json
import re

from harness.bitcoin import LOGIN
from harness.net import fetch, fetch_json, free_port, rpc
from harness.till import call_store, use_loopback
from harness.waiting import until
from mistakes_world import NODES, WEI_PER_SAT

HUB_COINS = 4_000_000
SWAP = "0x0000000000000000000000000000000053574150"


class Sales:
    def __init__(self, world, bitcoind):
        self.world, self.bitcoind, self.payer = world, bitcoind, concurrent.futures.ThreadPoolExecutor()
        self.open, self.paid, self.failed, self.gas_wei, self.next_block = [], [], [], 0, 0

    def set_up(self):
        world = self.world
        self.start_hub()
        world.run(f"till init shop --network regtest --chain {world.url(NODES[1])} --lightning-hub {self.demo['hub']}"
                  f" --node {world.bitcoin.address} --node-login {LOGIN}")
        self.api_port = free_port()
        use_loopback(world.folder / "shop", free_port(), self.api_port, self.demo["faucet"] + "/rate", trusted=False)
        world.spawn("shop", "till serve shop")
        world.accounts["hub"] = until("the hub", lambda: fetch_json(self.demo["hub"] + "/v1"))["account"].lower()
        world.accounts["swap"] = SWAP
        world.pay("hub", HUB_COINS)
        self.first_msat = self.payer_msat()
        self.sell(10_000)
        self.account()
        assert self.paid, "the first Lightning payment has failed"

    def start_demo(self, port):
        self.world.spawn("demo", f"peg demo --datadir demo --port {port} --bitcoind {self.bitcoind}")
        self.demo = until("the demo", lambda: json.loads((self.world.folder / "demo/demo.json").read_text()))

    def start_hub(self):
        folder = self.world.folder
        self.start_demo(0)
        self.world.stop("demo")
        # The demo writes its own chain into the hub's settings at each start. Demo and hub have different working
        # directories, so this link gives each its own file.
        settings = folder / "demo/hub/till.toml"
        (folder / "demo/hub.toml").write_text(settings.read_text().replace(self.demo["rpc"], self.world.url(NODES[2])))
        settings.rename(folder / "hub.toml")
        settings.symlink_to("/proc/self/cwd/hub.toml")
        self.start_demo(self.demo["operators"][0].split(":")[-1])

    def shop(self, path, body=None):
        return json.loads(call_store(self.world.folder / "shop", self.api_port, f"/invoices{path}", body))

    def payer_msat(self):
        return fetch_json(self.demo["faucet"] + "/lightning-balance", {})["balance_msat"]

    def mine(self, blocks):
        """Mines on the network of the channel."""
        rpc(self.demo["bitcoin"], "generatetoaddress", blocks, self.world.bitcoin.miner)

    def await_blocks(self):
        """Waits until the hub's Lightning node has read the blocks of `mine`."""
        height = rpc(self.demo["bitcoin"], "getblockcount")
        gauge = re.compile(r"^warpline_hub_bitcoin_block (\d+)$", re.MULTILINE)
        until("the hub's bitcoin blocks", lambda: int(gauge.search(fetch(self.demo["hub"] + "/metrics"))[1]) >= height)

    def sell(self, sat, before_paying=lambda: None):
        """Starts a Lightning payment to the shop, and returns its future."""
        def invoices():
            name = self.shop("", {"amount": str(sat), "currency": "SATS"})["id"]
            return [(name, it["destination"]) for it in self.shop(f"/{name}/payment-methods") if it["paymentMethodId"] == "BTC-LN"]

        [(name, bolt11)] = until("a Lightning invoice", invoices)
        before_paying()
        payment = self.payer.submit(fetch_json, self.demo["faucet"] + "/pay", {"bolt11": bolt11})
        self.open.append((name, sat, payment))
        return payment

    def account(self):
        """Waits until the open payments end. A payment may fail, but then no party may gain or lose its amount."""
        while self.open:
            name, sat, payment = self.open.pop()
            if error := payment.exception():
                assert "the payment has failed" in str(error), error
                self.failed.append(name)
            else:
                until("the settled invoice", lambda name=name: self.shop(f"/{name}")["status"] == "Settled")
                self.paid.append(sat)
        paid = sum(self.paid)
        until(f"the payer has spent {paid} satoshis", lambda: self.first_msat - self.payer_msat() == 1_000 * paid)
        hub, shop, locked = self.final_wei()
        found = f"the payer has paid {paid} sat; hub, shop and swaps have {[it / WEI_PER_SAT for it in (hub, shop, locked)]}"
        assert hub + shop + locked + self.gas_wei == HUB_COINS * WEI_PER_SAT, f"coins are missing: {found}"
        assert hub + locked >= (HUB_COINS - paid) * WEI_PER_SAT, f"the hub has lost money: {found}"
        # The shop accepts a fee of 2 % and 100 satoshis.
        assert shop >= sum(it - it // 50 - 100 for it in self.paid) * WEI_PER_SAT, f"the shop has lost money: {found}"
        assert all(self.shop(f"/{it}")["status"] != "Settled" for it in self.failed), "the shop has settled an unpaid invoice"
        return f"{len(self.paid)} Lightning payments arrived and {len(self.failed)} returned: {found}."

    def final_wei(self):
        """The coins of the hub, the shop and the swap contract. Adds up their gas, and learns the shop's account from its first claim."""
        accounts, node, last = self.world.accounts, self.world.url(NODES[1]), self.world.final(NODES[1])
        for number in range(self.next_block, last + 1):
            for receipt in rpc(node, "eth_getBlockReceipts", hex(number)):
                if receipt["to"] == SWAP and receipt["from"] != accounts["hub"]:
                    accounts.setdefault("shop", receipt["from"])
                if receipt["from"] in (accounts["hub"], accounts.get("shop")):
                    self.gas_wei += int(receipt["gasUsed"], 16) * int(receipt["effectiveGasPrice"], 16)
        self.next_block = last + 1
        return [int(rpc(node, "eth_getBalance", accounts[it], hex(last)), 16) for it in ("hub", "shop", "swap")]
