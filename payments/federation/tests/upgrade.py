#!/usr/bin/env python3
"""Upgrades a peg of version 3 from RELEASE to WARPLINE, one process at a time, and accounts for each satoshi.

The sequencer goes first. After each step, each pair of operators must make a payment final, and a deposit and a withdrawal
must complete. Two handovers happen while old and new operators are mixed. Both programs need the feature `peg`.
A payment waits in the sequencer's mempool throughout. The script signs it with the `cast` of dev/install-tools.
"""

import argparse
import os
import time
from pathlib import Path

from harness.net import rpc
from harness.processes import Machine, run
from mistakes import account_for_all, finish_handover, start_handover
from mistakes_world import NODES, OPERATORS, USERS, World

# The process to upgrade, and the operator that then gets a successor with the same program.
STEPS = [("node-a", None), ("a", "c"), ("node-b", None), ("b", "a"), ("node-c", None), ("c", None)]

CAST = Path(__file__).resolve().parents[3] / "dev/tools/node_modules/.bin/cast"


def leave_waiting_payment(world):
    """Sends a payment with a gap before its nonce, and returns its hash."""
    key = (world.folder / f"{USERS[1]}.key").read_text().strip()
    fields = "--chain 7001 --nonce 9 --gas-limit 21000 --gas-price 1gwei --priority-gas-price 1gwei".split()
    signed = run(CAST, "mktx", world.accounts[USERS[2]], "--private-key", key, *fields).strip()
    return rpc(world.url(world.sequencer), "eth_sendRawTransaction", signed)


def play(world, program):
    world.set_up("create --rules 3")
    world.deposit(USERS[0], 2_000_000)
    world.deposit(USERS[1], 100_000)
    account_for_all(world)
    waiting = leave_waiting_payment(world)
    for name, leaver in STEPS:
        print(f"{time.strftime('%X')} upgrading {name}" + (f", and replacing {leaver}" if leaver else ""), flush=True)
        world.kill(name)
        world.programs[name] = program
        world.start(name)
        world.finalize()
        assert rpc(world.url(world.sequencer), "eth_getTransactionByHash", waiting), "the mempool has lost a payment"
        world.deposit(USERS[1], 100_000)
        world.withdraw(USERS[0], 30_000, NODES[1])
        if leaver:
            start_handover(world, leaver, f"node-{leaver}")
            finish_handover(world, leaver)
        # Otherwise two operators with the same program could do all the work.
        for absent in OPERATORS:
            world.kill(absent)
            world.pay(USERS[2], 1_000)
            world.start(absent)
        account_for_all(world)
    world.program = program
    return account_for_all(world)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("release", "warpline", "bitcoind"):
        parser.add_argument(name, type=os.path.abspath)
    arguments = parser.parse_args()
    with Machine("upgrade") as machine, World(machine, arguments.release, arguments.bitcoind, "signed") as world:
        print(play(world, arguments.warpline))


if __name__ == "__main__":
    main()
