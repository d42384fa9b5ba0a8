#!/usr/bin/env python3
"""Kills a sequencer right after the block with a shop's claim, which no other node has, and lets four hours pass.

In the first round, the hub's Lightning HTLC expires meanwhile, and all operators restart. In the second, the hub still settles it when the block appears.
The chain must continue without that block, and nobody may lose money. WARPLINE is a build with the feature `full`.
The script needs Linux and libfaketime.
"""

import argparse
import concurrent.futures
import os
import signal
import time
from pathlib import Path

from harness.net import request, rpc, serve
from harness.processes import Machine
from harness.waiting import until
from mistakes_hub import HUB_COINS, Sales
from mistakes_world import NODES, OPERATORS, USERS, World

SAT = 498_000


class Stalling(World):
    """The followers reach the sequencer through a relay, which can pass only transactions."""

    def __init__(self, machine, program, bitcoind):
        self.clock, self.hours, self.hides = machine.folder / "clock", 0, False
        self.clock.write_text("+0h\n")
        machine.environment |= {
            "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
            "FAKETIME_TIMESTAMP_FILE": str(self.clock), "FAKETIME_CACHE_DURATION": "1",
            "DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        }
        # libfaketime slows Bitcoin Core down, which has `setmocktime` instead.
        self.bitcoind = machine.folder / "bitcoind"
        self.bitcoind.write_text(f'#!/bin/sh\nexec env -u LD_PRELOAD "{bitcoind}" "$@"\n')
        self.bitcoind.chmod(0o755)
        super().__init__(machine, program, self.bitcoind, "signed")
        self.relay = f"http://127.0.0.1:{serve(self.forward)}"

    def forward(self, _, body):
        if self.hides and b"Transaction" not in body:
            return 503, b""
        return request(self.url(self.sequencer), body, timeout_s=5)

    def line(self, name, is_alone=False):
        return super().line(name, is_alone).replace(f"--follow {self.url(self.sequencer)}", f"--follow {self.relay}")

    def pass_hours(self, hours):
        self.hours += hours
        (new := self.clock.with_suffix(".new")).write_text(f"+{self.hours}h\n")
        new.replace(self.clock)


def stall(world, sales, expires):
    shop = world.processes["shop"]
    coins = world.balance(NODES[1], "shop")
    payment = sales.sell(SAT, before_paying=lambda: shop.send_signal(signal.SIGSTOP))
    until("the hub's final lock", lambda: all(world.balance(it, "swap", "finalized") for it in NODES))
    world.hides = True
    # A poll may be on its way.
    time.sleep(1)
    shop.send_signal(signal.SIGCONT)
    until("the claim", lambda: world.balance(world.sequencer, "swap") == 0)
    hidden = world.block(world.sequencer)
    # A frozen sequencer would ignore the jump of its clock.
    world.kill(world.sequencer)
    assert all(world.balance(it, "swap") for it in NODES[1:]), "a follower has the claim"

    world.pass_hours(4)
    until("the hub's concern", lambda: b"the chain's" in request(sales.demo["hub"] + "/ready")[1])
    for url in (world.bitcoin.url, sales.demo["bitcoin"]):
        rpc(url, "setmocktime", int(time.time()) + 3_600 * world.hours)
    world.bitcoin.mine(1)
    sales.mine(1)
    while expires and not payment.done():
        # Lightning nodes poll for blocks. If one poll passed the whole deadline, the payer would close the channel.
        sales.mine(10)
        concurrent.futures.wait([payment], timeout=3)
    time.sleep(2)
    for name in OPERATORS if expires else ():
        world.kill(name)
        world.start(name)
    world.hides = False
    world.start(world.sequencer)

    until("a new final block", lambda: all(world.final(it) > int(hidden["number"], 16) for it in NODES))
    until("the end of the swap", lambda: payment.done() and not any(world.balance(it, "swap", "finalized") for it in NODES))
    sales.open.clear()
    if not payment.exception():
        sales.paid.append(SAT)
        until("the shop's coins", lambda: world.balance(NODES[1], "shop", "finalized") > coins + SAT * 0.98)
    print(sales.account(), flush=True)
    assert bool(payment.exception()) == expires
    assert world.block(NODES[1], int(hidden["number"], 16))["hash"] != hidden["hash"], "the late block is final"
    world.finalize()
    for url in [sales.demo["hub"], *map(world.url, OPERATORS)]:
        until(f"{url} is ready", lambda url=url: request(url + "/ready")[0] == 200)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("warpline", type=os.path.abspath)
    parser.add_argument("bitcoind", type=os.path.abspath)
    arguments = parser.parse_args()
    with Machine("stalls") as machine, Stalling(machine, arguments.warpline, arguments.bitcoind) as world:
        world.set_up()
        world.deposit(USERS[0], HUB_COINS + 2_000_000)
        world.mine_until("the first credit", lambda: all(world.balance(it, USERS[0]) for it in NODES))
        sales = Sales(world, world.bitcoind)
        sales.set_up()
        for expires in (True, False):
            stall(world, sales, expires)


if __name__ == "__main__":
    main()
