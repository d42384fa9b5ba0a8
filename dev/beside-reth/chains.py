"""Lets Warpline build the chains of the benchmark, and keeps them as files for later runs."""

import gzip
import json
import sys
import tempfile
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from nodes import Client, Program, request, serving, started
from transactions import as_bytes, encoded, keccak, words
from world import CONTRACTS, World

OLD_FORKS = "homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london mergeNetsplit".split()
FORKS = "shanghai cancun prague osaka bpo1 bpo2 amsterdam".split()
# The versions of newPayload and forkchoiceUpdated.
VERSIONS = {"cancun": (3, 3), "osaka": (4, 3), "amsterdam": (5, 4)}
BLOBS = {"cancun": (3, 6, 3338477), "prague": (6, 9, 5007716), "bpo1": (10, 15, 8346193), "bpo2": (14, 21, 11684671)}
SHANGHAI_TO_PRAGUE = range(17_034_870, 22_431_084)
SLOT_S = 12
FINAL_DEPTH = 8
# A block with less gas says little about speed.
LEAST_GAS = 5_000_000
# The transactions of a block, and those of its attributes that are not the usual ones.
Body = tuple[list[bytes], dict[str, str]]


@dataclass(frozen=True)
class Shape:
    """A generated chain."""

    fork: str
    transactions: int
    blocks: int
    pairs: int = 0
    idle: int = 60_000


@dataclass(frozen=True)
class Chain:
    folder: Path

    @property
    def genesis(self) -> Path:
        return self.folder / "genesis.json"

    def requests(self) -> Iterator[tuple[bytes, bytes]]:
        """The two calls of the Engine API for each block."""
        with (self.folder / "requests").open("rb") as lines:
            yield from zip(lines, lines, strict=True)

    def blocks(self) -> Any:
        """The gas, the transactions and the failed ones of each block."""
        return json.loads((self.folder / "blocks.json").read_text())


def read_snapshot(path: Path) -> Any:
    try:
        snapshot = json.loads(gzip.decompress(path.read_bytes()))
        return {member: snapshot[member] for member in ["block", "pre_state", "codes"]}
    except (OSError, EOFError, ValueError, KeyError, TypeError, zlib.error) as error:
        sys.exit(f"error: {path} is damaged or is no snapshot ({error!r}): replace or remove it")


def snapshots_in(folder: Path) -> list[Path]:
    """The snapshots whose blocks can run under Cancun."""
    named = {it.name.removesuffix(".json.gz"): it for it in sorted(folder.glob("*.json.gz"))}
    recent = [path for name, path in named.items() if name.isdigit() and int(name) in SHANGHAI_TO_PRAGUE]
    return [it for it in recent if int(read_snapshot(it)["block"]["gasUsed"], 16) >= LEAST_GAS]


def warm_up(world: World, age: int) -> Iterator[Body]:
    """The blocks before the measurement. Only the last four are large, so that a thousand pass quickly."""
    return ((world.block(300 if left <= 4 else 30), {}) for left in range(age, 0, -1))


@dataclass
class Chains:
    program: Program
    work: Path
    snapshots: list[Path]

    @cached_property
    def codes(self) -> dict[str, str]:
        found: dict[str, str] = {}
        for it in map(read_snapshot, self.snapshots):
            found |= {name: it["codes"][it["pre_state"][name]["code_hash"]] for name in CONTRACTS if name in it["pre_state"]}
        if len(found) < len(CONTRACTS):
            sys.exit("error: the snapshots lack the code of USDT, WETH or Uniswap V2: add blocks 19932148 and 19933597")
        return found

    def genesis(self, fork: str, chain_id: int, gas_limit: int, alloc: dict[str, Any]) -> dict[str, Any]:
        forks, dev = FORKS[: FORKS.index(fork) + 1], Client()
        with serving([self.program.path, "dev", "--hardfork", fork, "--port", str(dev.port)], self.work / "log", dev):
            codes = {it: dev.ask("eth_getCode", it, "latest") for it in dev.ask("eth_config")["current"]["systemContracts"].values()}
        system = {it.lower(): {"balance": "0x0", "nonce": "0x1", "code": code} for it, code in codes.items() if code != "0x"}
        blobs = {it: dict(zip(["target", "max", "baseFeeUpdateFraction"], BLOBS[it], strict=True)) for it in forks if it in BLOBS}
        starts = {f"{it}Block": 0 for it in OLD_FORKS} | {f"{it}Time": 0 for it in forks}
        config = {"chainId": chain_id, "terminalTotalDifficulty": 0, "blobSchedule": blobs, **starts}
        return {"config": config, "gasLimit": hex(gas_limit), "difficulty": "0x0", "baseFeePerGas": "0x7", "alloc": system | alloc}

    def generated(self, shape: Shape, age: int) -> Chain:
        chain = Chain(self.work / "-".join(map(str, [*vars(shape).values(), age])))
        if not chain.folder.exists():
            factor = 4 if shape.fork == "amsterdam" else 1
            world = World(self.codes, 4242, 20_000, shape.idle, factor)
            if shape.pairs:
                world.add_pairs(shape.pairs)
            bodies = [*warm_up(world, age), *((world.block(shape.transactions), dict[str, str]()) for _ in range(shape.blocks))]
            self.build(chain, shape.fork, self.genesis(shape.fork, 4242, 120_000_000 * factor, world.alloc), bodies)
        return chain

    def real(self, path: Path, age: int) -> Chain:
        """A chain that starts with the state before a mainnet block, and ends with that block's transactions."""
        chain = Chain(self.work / f"{path.name.removesuffix('.json.gz')}-{age}")
        if chain.folder.exists():
            return chain
        snapshot, world = read_snapshot(path), World(self.codes, 1, 1_000, 10_000)
        for address, it in snapshot["pre_state"].items():
            code = snapshot["codes"].get(it.get("code_hash"), "0x")
            slots = {f"0x{int(slot, 16):064x}": f"0x{int(value, 16):064x}" for slot, value in it["storage"].items() if int(value, 16)}
            if it["nonce"] or int(it["balance"], 16) or code != "0x":
                world.alloc[address] = {"balance": it["balance"], "nonce": hex(it["nonce"]), "code": code, "storage": slots}
        block = snapshot["block"]
        # A snapshot has no blobs, and the later transactions of such a sender would have a gap in their nonces.
        left_out = {it["from"] for it in block["transactions"] if it.get("type") == "0x3"}
        transactions = [encoded(it) for it in block["transactions"] if it["from"] not in left_out]
        attributes = {"timestamp": block["timestamp"], "suggestedFeeRecipient": block["miner"], "prevRandao": block["mixHash"]}
        genesis = self.genesis("cancun", 1, 120_000_000, world.alloc)
        self.build(chain, "cancun", genesis, [*warm_up(world, age), (transactions, attributes)])
        return chain

    def build(self, chain: Chain, fork: str, genesis: dict[str, Any], bodies: Iterable[Body]) -> None:
        print(f"building {chain.folder}", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=self.work) as temporary:
            new, blocks = Chain(Path(temporary) / "chain"), []
            new.folder.mkdir()
            new.genesis.write_text(json.dumps(genesis))
            with (started(self.program, new.genesis, Path(temporary), "--http.api", "all") as node,
                  (new.folder / "requests").open("wb") as requests, (new.folder / "chain.rlp").open("wb") as exported):
                hashes = [node.rpc.ask("eth_getBlockByNumber", "0x0", False)["hash"]]
                for transactions, attributes in bodies:
                    calls = next_block(node.rpc, fork, hashes, (transactions, attributes))
                    node.accept(*calls)
                    requests.writelines(it + b"\n" for it in calls)
                    exported.write(as_bytes(node.rpc.ask("debug_getRawBlock", "latest")))
                    receipts = node.rpc.ask("eth_getBlockReceipts", "latest")
                    failed = sum(it["status"] != "0x1" for it in receipts)
                    assert attributes or not failed, "each generated transaction succeeds"
                    gas = int(node.rpc.ask("eth_getBlockByNumber", "latest", False)["gasUsed"], 16)
                    blocks.append({"gas": gas, "transactions": len(receipts), "failed": failed})
            (new.folder / "blocks.json").write_text(json.dumps(blocks))
            new.folder.rename(chain.folder)


def next_block(rpc: Client, fork: str, hashes: list[str], body: Body) -> tuple[bytes, bytes]:
    """Builds a child of the last of `hashes`, and appends its hash. Returns the calls that make it the head."""
    (transactions, attributes), number, (new, choose) = body, len(hashes), VERSIONS[fork]
    noise = "0x" + keccak(words(number)).hex()
    usual = {"timestamp": hex(SLOT_S * number), "prevRandao": noise, "parentBeaconBlockRoot": noise, "withdrawals": [],
             "suggestedFeeRecipient": "0x" + "fe" * 20, **({"slotNumber": hex(number)} if fork == "amsterdam" else {})}
    built = rpc.ask("testing_buildBlockV1", hashes[-1], {**usual, **attributes}, ["0x" + it.hex() for it in transactions], "0x")
    hashes.append(built["executionPayload"]["blockHash"])
    final, requests = hashes[max(0, number - FINAL_DEPTH)], [] if fork == "cancun" else [built["executionRequests"]]
    choice = {"headBlockHash": hashes[-1], "safeBlockHash": final, "finalizedBlockHash": final}
    return (request(f"engine_newPayloadV{new}", built["executionPayload"], [], noise, *requests),
            request(f"engine_forkchoiceUpdatedV{choose}", choice, None))
