"""Lets Warpline build the chains of the benchmark, and keeps them as files for later runs."""

import json
import random
import sys
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from harness.engine import Client
from harness.net import encode_call
from nodes import Program, serving, started, timed
from snapshots import Snapshot, merged
from transactions import as_bytes, keccak, sender_of, words
from world import CONTRACTS, PLENTY, World

OLD_FORKS = "homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london mergeNetsplit".split()
FORKS = "shanghai cancun prague osaka bpo1 bpo2 amsterdam".split()
# The versions of newPayload and forkchoiceUpdated.
VERSIONS = {"cancun": (3, 3), "osaka": (4, 3), "amsterdam": (5, 4)}
BLOBS = {"cancun": (3, 6, 3338477), "prague": (6, 9, 5007716), "bpo1": (10, 15, 8346193), "bpo2": (14, 21, 11684671)}
SLOT_S = 12
FINAL_DEPTH = 8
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

    def copy_database(self, program: Program, to: Path, originals: Path) -> None:
        """Gives `to` a database with the genesis block. Each program reads a large genesis file into one only once."""
        original = originals / f"{self.folder.name}-{keccak(program.path.encode()).hex()}"
        if not original.exists():
            timed(program.init(original, self.genesis))
        timed(["cp", "--archive", str(original), str(to)])

    def requests(self) -> Iterator[tuple[bytes, bytes]]:
        """The two calls of the Engine API for each block."""
        with (self.folder / "requests").open("rb") as lines:
            yield from zip(lines, lines, strict=True)

    def blocks(self) -> Any:
        """The gas, the transactions and the failed ones of each block."""
        return json.loads((self.folder / "blocks.json").read_text())


def warm_up(world: World, age: int) -> Iterator[Body]:
    """The blocks before the measurement. Only the last four are large, so that a thousand pass quickly."""
    return ((world.block(300 if left <= 4 else 10), {}) for left in range(age, 0, -1))


def grow(alloc: dict[str, Any], keys: int) -> None:
    """Adds random accounts and slots, half of each. A contract gets slots in proportion to those that it has."""
    # Slots without code would prevent a creation (EIP-7610), and reth lacks that rule.
    source, storages = random.Random(0), [it["storage"] for it in alloc.values() if it.get("code", "0x") != "0x"]
    for storage in source.choices(storages, list(map(len, storages)), k=keys // 2):
        storage[f"0x{source.getrandbits(256):064x}"] = f"0x{source.getrandbits(80):064x}"
    for _ in range(keys // 2):
        alloc[f"0x{source.getrandbits(160):040x}"] = {"balance": hex(source.getrandbits(60))}


@dataclass
class Chains:
    program: Program
    work: Path
    snapshots: list[Snapshot]

    @cached_property
    def codes(self) -> dict[str, str]:
        found = {name: it.alloc[name]["code"] for it in self.snapshots for name in CONTRACTS if "code" in it.alloc.get(name, {})}
        if len(found) < len(CONTRACTS):
            sys.exit("error: the snapshots lack the code of USDT, WETH or Uniswap V2: add blocks 19932148 and 19933597")
        return found

    def genesis(self, fork: str, chain_id: int, gas_limit: int, alloc: dict[str, Any]) -> dict[str, Any]:
        forks, dev = FORKS[: FORKS.index(fork) + 1], Client()
        with serving([self.program.path, "dev", "--hardfork", fork, "--port", str(dev.port.number)], self.work / "log", dev):
            codes = {it: dev.call("eth_getCode", it, "latest") for it in dev.call("eth_config")["current"]["systemContracts"].values()}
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

    def real(self, keys: int, age: int) -> Chain:
        """A chain with the transactions of all snapshots. It starts with their merged prestates, and `keys` further keys."""
        chain = Chain(self.work / f"real-{keccak(words(*(it.number for it in self.snapshots))).hex()[:8]}-{keys}-{age}")
        if not chain.folder.exists():
            world, alloc = World(self.codes, 1, 1_000, 10_000), merged([it.alloc for it in self.snapshots])
            # reth loads the KZG setup at its first point evaluation, which takes seconds once in a process.
            first, bodies = world.evaluate_point(), list(warm_up(world, age))
            bodies[0][0].insert(0, first)
            for next_index, snapshot in enumerate(self.snapshots, 1):
                # An account has the nonce of the last prestate that names it.
                later = {address for it in self.snapshots[next_index:] for address in it.alloc}
                senders = {it: sender for it in snapshot.transactions if (sender := sender_of(it)) not in later}
                for sender in senders.values():
                    alloc.setdefault(sender, {"storage": {}})["balance"] = hex(PLENTY)
                bodies.append((list(senders), snapshot.attributes))
            grow(alloc, keys)
            self.build(chain, "cancun", self.genesis("cancun", 1, 120_000_000, world.alloc | alloc), bodies)
        return chain

    def build(self, chain: Chain, fork: str, genesis: dict[str, Any], bodies: Iterable[Body]) -> None:
        print(f"building {chain.folder}", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=self.work) as temporary:
            new, blocks = Chain(Path(temporary) / "chain"), []
            new.folder.mkdir()
            new.genesis.write_text(json.dumps(genesis))
            timed(self.program.init(Path(temporary, "data"), new.genesis))
            with (started(self.program, new.genesis, Path(temporary), "--http.api", "all") as node,
                  (new.folder / "requests").open("wb") as requests, (new.folder / "chain.rlp").open("wb") as exported):
                hashes = [node.rpc.call("eth_getBlockByNumber", "0x0", False)["hash"]]
                for transactions, attributes in bodies:
                    calls = next_block(node.rpc, fork, hashes, (transactions, attributes))
                    node.accept(*calls)
                    requests.writelines(it + b"\n" for it in calls)
                    exported.write(as_bytes(node.rpc.call("debug_getRawBlock", "latest")))
                    receipts = node.rpc.call("eth_getBlockReceipts", "latest")
                    failed = sum(it["status"] != "0x1" for it in receipts)
                    assert attributes or not failed, "each generated transaction succeeds"
                    gas = int(node.rpc.call("eth_getBlockByNumber", "latest", False)["gasUsed"], 16)
                    blocks.append({"gas": gas, "transactions": len(receipts), "failed": failed})
            (new.folder / "blocks.json").write_text(json.dumps(blocks))
            new.folder.rename(chain.folder)


def next_block(rpc: Client, fork: str, hashes: list[str], body: Body) -> tuple[bytes, bytes]:
    """Builds a child of the last of `hashes`, and appends its hash. Returns the calls that make it the head."""
    (transactions, attributes), number, (new, choose) = body, len(hashes), VERSIONS[fork]
    noise = "0x" + keccak(words(number)).hex()
    usual = {"timestamp": hex(SLOT_S * number), "prevRandao": noise, "parentBeaconBlockRoot": noise, "withdrawals": [],
             "suggestedFeeRecipient": "0x" + "fe" * 20, **({"slotNumber": hex(number)} if fork == "amsterdam" else {})}
    built = rpc.call("testing_buildBlockV1", hashes[-1], {**usual, **attributes}, ["0x" + it.hex() for it in transactions], "0x")
    hashes.append(built["executionPayload"]["blockHash"])
    final, requests = hashes[max(0, number - FINAL_DEPTH)], [] if fork == "cancun" else [built["executionRequests"]]
    choice = {"headBlockHash": hashes[-1], "safeBlockHash": final, "finalizedBlockHash": final}
    return (encode_call(f"engine_newPayloadV{new}", [built["executionPayload"], [], noise, *requests]),
            encode_call(f"engine_forkchoiceUpdatedV{choose}", [choice, None]))
