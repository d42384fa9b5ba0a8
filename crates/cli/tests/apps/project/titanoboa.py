"""titanoboa deploys and calls a Vyper contract, and then forks the chain. Its requests have the header `Origin: Titanoboa`."""

import os

import boa
from boa.rpc import EthereumRPC
from eth_account import Account

# Without a version pragma, titanoboa downloads no compiler.
SOURCE = """
total: public(uint256)

@deploy
def __init__(first: uint256):
    self.total = first

@external
def add(amount: uint256) -> uint256:
    assert amount > 0, "nothing to add"
    self.total += amount
    return self.total
"""
URL = os.environ["RPC_URL"]

boa.set_network_env(URL)
boa.env.add_account(Account.from_key(os.environ["PRIVATE_KEY"]))
deployer = boa.loads_partial(SOURCE)
counter = deployer.deploy(40)
assert counter.add(2) == 42
assert counter.total() == 42

with boa.fork(URL, block_identifier="latest", allow_dirty=True):
    forked = deployer.at(counter.address)
    assert forked.add(1) == 43
    with boa.reverts("nothing to add"):
        forked.add(0)

# titanoboa executes each call in its own EVM too, so only the node's storage proves the result.
assert int(EthereumRPC(URL).fetch("eth_getStorageAt", [counter.address, "0x0", "latest"]), 16) == 42
