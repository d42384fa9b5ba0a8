#!/usr/bin/env python3
"""Runs a shop against electrs and Bitcoin Core. `.ci/release electrs` installs the programs."""

import argparse
import json
from pathlib import Path

from electrum_world import Shop
from harness.bitcoin import LOGIN, Core
from harness.net import free_port, is_listening
from harness.processes import Machine, kill

SALE = 50_000


def run(machine, options):
    peer, port = f"127.0.0.1:{free_port()}", free_port()
    # electrs gets blocks as a peer, and needs these members of the mempool's answers.
    old = ["-deprecatedrpc=bip125", "-deprecatedrpc=fullrbf"]
    core = Core(machine, options.bitcoind.resolve(), "-txindex", "-listen=1", "-listenonion=0", "-natpmp=0", f"-bind={peer}", *old)
    settings = {"network": "regtest", "auth": LOGIN, "db_dir": str(machine.folder / "index"), "wait_duration_secs": 1}
    settings |= {"daemon_rpc_addr": f"127.0.0.1:{core.port}", "daemon_p2p_addr": peer}
    settings |= {"electrum_rpc_addr": f"127.0.0.1:{port}"}
    (file := machine.folder / "electrs.toml").write_text("".join(f"{k} = {json.dumps(v)}\n" for k, v in settings.items()))

    def start_server():
        server = machine.spawn("electrs", [options.electrs.resolve(), "--skip-default-conf-files", "--conf", file])
        machine.until("electrs runs", lambda: is_listening(port))
        return server

    def is_blind():
        return any("cannot see bitcoin" in it["text"] for it in shop.api("/concerns"))

    server, shop = start_server(), Shop(machine, [options.warpline.resolve(), "till"], core, "shop", 0)
    shop.init(["--electrum", f"tcp://127.0.0.1:{port}"])
    shop.start()
    machine.until("the shop sees", lambda: not is_blind())
    path, address = shop.invoice(SALE, "BTC-CHAIN")
    core.pay(address, SALE)
    machine.until("a payment in the mempool", lambda: shop.api(path)["status"] == "Processing")
    core.mine()
    shop.await_settled(path)

    core("invalidateblock", core("getbestblockhash"))
    for _ in range(2):
        core("generateblock", core.miner, [])
    machine.until("a reorganisation", lambda: shop.api(path)["status"] == "Processing")

    later, address = shop.invoice(SALE, "BTC-CHAIN")
    kill(server)
    machine.until("an outage", is_blind)
    core.pay(address, SALE)
    core.mine()
    start_server()
    for each in (path, later):
        shop.await_settled(each)
    machine.until("the end of the outage", lambda: not is_blind())
    print("The shop has followed the mempool, a reorganisation and an outage")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for program in ("warpline", "bitcoind", "electrs"):
        parser.add_argument(program, type=Path)
    options = parser.parse_args()
    with Machine("electrs") as machine:
        run(machine, options)


if __name__ == "__main__":
    main()
