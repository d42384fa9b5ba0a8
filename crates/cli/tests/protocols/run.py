#!/usr/bin/env python3
"""Profiles 15 workloads on protocols from npm, and follows each kind of advice. Needs `dev/install-tools`.

A whole run with a release build takes three minutes.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import remedies

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parents[3] / "dev/tools"
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"), "warpline-protocols")
SAFE, ACCOUNTS = "@safe-global/safe-contracts/build/artifacts", "@account-abstraction/contracts/artifacts"
# The artefacts of each workload's package, and a part of the name of each hot variable.
WORKLOADS = {
    "transfer": (None, []),
    "deposit": (ACCOUNTS, []),
    "guard": (None, []),
    "nft": (None, []),
    "safe": (SAFE, []),
    "operations": (ACCOUNTS, []),
    "seaport": ("@opensea/seaport-js/src/artifacts", []),
    "mint": (None, ["Nft._currentIndex"]),
    "v3": ("@uniswap/v3-core/artifacts", ["UniswapV3Pool slot"] * 2 + ["Token._balances[UniswapV3Pool]"] * 2),
    "v4": ("@uniswap/v4-core/out", ["PoolManager"] * 2 + ["Token._balances[PoolManager]"] * 2),
    "vault": (None, ["Token._balances[Vault]", "Vault._totalSupply"]),
    "aave": ("@aave/core-v3/artifacts", ["AToken._totalSupply", "Token._balances[AToken]"]),
    "fee": (None, ["FeeToken._balances"]),
    "stake": (None, ["Token._balances[Staking]"]),
    "factory": (SAFE, ["the nonce of SafeProxyFactory"]),
}
ADVISED = ["fee", "stake", "factory"]


def profile(program, name, package):
    abi = ["--abi", f"node_modules/{package}"] if package else []
    subprocess.run([program, "profile", *abi, "--json", "profile.json", "--", "node", "load.mjs", name], check=True)
    return [json.loads(Path(it).read_text()) for it in ("profile.json", "verdicts.json")]


def check(program, name):
    package, hot = WORKLOADS[name]
    found, page = profile(program, name, package)
    print(f"The page says `{page['before']}` before the calls, and `{page['after']}` after them.", flush=True)
    if not hot:
        assert found["speedup"] > 6 and "always" not in (page["before"], page["after"])
        return
    assert found["speedup"] < 1.1 and page["before"] != "never" and page["after"] == "always"
    first = found["bottlenecks"][0]
    names = sorted(it["name"] for it in first["variables"])
    assert len(names) == len(hot) and all(map(str.startswith, names, sorted(hot))) and first["after"] > 6, first
    assert len(page["bottlenecks"][0]["variables"]) == len(hot), page
    if name in ADVISED:
        reached = profile(program, f"{name}-advised", package)[0]["speedup"]
        assert abs(reached / first["promise"] - 1) <= 0.15


def main():
    names = [*WORKLOADS, "remedies"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("warpline", type=Path)
    parser.add_argument("workloads", metavar="WORKLOAD", nargs="*", default=names, help=f"{', '.join(names)} (default: all)")
    arguments = parser.parse_args()
    program, failed = arguments.warpline.resolve(), []
    shutil.copytree(HERE, CACHE, dirs_exist_ok=True)
    os.chdir(CACHE)
    subprocess.run(["npm", "install", "--silent", "--ignore-scripts", "--legacy-peer-deps"], check=True)
    subprocess.run([TOOLS / "node_modules/.bin/forge", "build", "--build-info", "--ast", "--use", TOOLS / "solc"], check=True)
    for name in arguments.workloads:
        print(f"=== {name}", flush=True)
        try:
            if name == "remedies":
                remedies.check(program, TOOLS)
            else:
                check(program, name)
        except (AssertionError, subprocess.CalledProcessError) as error:
            print(f"FAILED: {error}", flush=True)
            failed.append(name)
    return f"failed: {failed}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
