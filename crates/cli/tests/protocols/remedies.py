"""Follows each kind of advice in OpenZeppelin's contracts, and compares the new profile with the promise and the price,
under Amsterdam.

The edits cover the profiled calls. A real migration also adapts their counterparts, such as withdrawals.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

SHARD = "uint160(msg.sender) % 256"
# The uses of each function's hot variables.
USES = {
    "Coin.mint": ["sum"],
    "Capped.mint": ["limit"],
    "Wrapper.depositFor": ["sum", "tokens"],
    "Items.mint": ["id"],
    "Edition.mint": ["limited-id"],
    "Listed.mint": ["list"],
    "Noted.mint": ["overwritten"],
    "Royalties.choose": ["result"],
    "Escrow.withdraw": ["balance"],
    "Factory.create": ["factory"],
    "Vault.deposit": ["result", "result"],
}
# The keys in which a promise asks the calls to differ.
CONDITIONS = {"Wrapper.depositFor": ["account"]}
EDITS = {
    "ERC20.sol": [
        ("uint256 private _totalSupply;", "uint256[256] internal _shards;"),
        ("return _totalSupply;", "uint256 sum; unchecked { for (uint256 at; at < 256; at++) sum += _shards[at]; } return sum;"),
        ("_totalSupply", f"_shards[{SHARD}]"),
    ],
    "ERC20Capped.sol": [("= cap();", "= cap() / 256;"), ("= totalSupply();", f"= _shards[{SHARD}];")],
    "ERC20Wrapper.sol": [("sender, address(this), value", f"sender, address(0xabc00 + {SHARD}), value")],
    "ERC721Enumerable.sol": [
        ("uint256[] private _allTokens;", "uint256[] private _allTokens; mapping(address => uint256[]) _lists;"),
        ("[tokenId] = _allTokens.length;", "[tokenId] = _lists[msg.sender].length;"),
        ("_allTokens.push", "_lists[msg.sender].push"),
    ],
    "Address.sol": [("address(this).balance < amount", "false")],
    "Apps.sol": [
        ("uint256 nextId;", "mapping(address => uint256) minted;"),
        ("nextId++", "uint256(keccak256(abi.encode(msg.sender, minted[msg.sender]++)))"),
        ("uint256 sold;", "uint256[256] sold;"),
        ("sold < 25600", f"sold[{SHARD}] < 100"),
        ("sold++", f"100 * ({SHARD}) + sold[{SHARD}]++"),
        ("address public lastMinter = address(this);", "mapping(address => address) public lastMinter;"),
        ("lastMinter =", "lastMinter[msg.sender] ="),
        ("cloners[0]", f"cloners[{SHARD}]"),
    ],
}


def verdicts(program, tools):
    env = {**os.environ, "PATH": f"{tools}/node_modules/.bin:{os.environ['PATH']}", "FOUNDRY_SOLC": f"{tools}/solc"}
    output = subprocess.check_output([program, "profile", "--node=--hardfork amsterdam", "--json", "-"], cwd="remedies", env=env)
    return {it["name"]: it for it in json.loads(output)["verdicts"]}


def check(program, tools):
    shutil.copytree("node_modules/@openzeppelin/contracts", "remedies/lib/openzeppelin", dirs_exist_ok=True)
    before = verdicts(program, tools)
    for name, edits in EDITS.items():
        (file,) = Path("remedies").rglob(name)
        for old, new in edits:
            assert old in file.read_text(), old
            file.write_text(file.read_text().replace(old, new))
    after = verdicts(program, tools)
    for name, uses in USES.items():
        (first,) = before[name]["bottlenecks"]
        assert after[name]["per"] == CONDITIONS.get(name, []), after[name]
        reached = after[name]["speedup_apart" if name in CONDITIONS else "speedup"]
        added, price = after[name]["gas"] - before[name]["gas"], sum(it["call_gas"] for it in before[name]["prices"])
        print(f"{name}: {uses}, promised {first['promise']}, reached {reached}, {added} of {price} gas", flush=True)
        assert added <= price or first["promise"] is None
        assert sorted(it["use"] for it in first["variables"]) == uses, first
        assert first["promise"] is None if "result" in uses else abs(reached / first["promise"] - 1) <= 0.15
