"""Lets Warpline build the chains of the benchmark, and keeps them as files for later runs."""

import json
import random
import shutil
import sys
import tempfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from harness.engine import Client
from harness.net import encode_call
from harness.node import FUNDED
from nodes import Program, serving, started, timed
from snapshots import Snapshot, in_groups, merged
from transactions import as_bytes, items, keccak, rlp, sender_of, words
from world import CONTRACTS, PLENTY, World

OLD_FORKS = "homestead eip150 eip155 eip158 byzantium constantinople petersburg istanbul berlin london mergeNetsplit".split()
FORKS = "shanghai cancun prague osaka bpo1 bpo2 amsterdam".split()
# The versions of newPayload and forkchoiceUpdated.
VERSIONS = {"cancun": (3, 3), "osaka": (4, 3), "amsterdam": (5, 4)}
BLOBS = {"cancun": (3, 6, 3338477), "prague": (6, 9, 5007716), "bpo1": (10, 15, 8346193), "bpo2": (14, 21, 11684671)}
SLOT_S = 12
FINAL_DEPTH = 8
# Mainnet's blocks have about this much gas.
BLOCK_GAS = 30_000_000
# The aged chain imports the first number of generated blocks, and then has the second one before each real block.
AGING_BLOCKS, BLOCKS_BETWEEN = 100, 20
COLD_TRANSACTIONS = 700
PAYMENT_BLOCKS = 40
TRANSFER_GAS = 21_000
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
    # This many blocks are in each database before its node starts.
    imported: int = 0

    @property
    def genesis(self) -> Path:
        return self.folder / "genesis.json"

    @property
    def rules(self) -> Path:
        """The genesis file without its accounts."""
        return self.folder / "rules.json"

    def copy_database(self, program: Program, to: Path, originals: Path) -> None:
        """Gives `to` a database with the genesis block and the imported blocks. Each program makes one only once."""
        original = originals / f"{self.folder.name}-{keccak(program.path.encode()).hex()}"
        if not original.exists():
            timed(program.init(original, self.genesis))
            if self.imported:
                timed(program.importing(original, self.genesis, self.folder / "imported.rlp"))
        timed(["cp", "--archive", str(original), str(to)])

    def requests(self) -> Iterator[tuple[int, bytes, bytes]]:
        """The index and the two calls of the Engine API, for each block that is not imported."""
        with (self.folder / "requests").open("rb") as lines:
            for index, (payload, choice) in enumerate(zip(lines, lines, strict=True)):
                if index >= self.imported:
                    yield index, payload, choice

    def blocks(self) -> Any:
        """The gas, the transactions and the failed ones of each block."""
        return json.loads((self.folder / "blocks.json").read_text())


def warm_up(world: World, age: int) -> Iterator[Body]:
    """The blocks before the measurement. Only the last four are large, so that a thousand pass quickly."""
    return ((world.block(300 if left <= 4 else 10), {}) for left in range(age, 0, -1))


def grow(alloc: dict[str, Any], keys: int, source: random.Random) -> list[str]:
    """Adds random accounts and slots, half of each, and returns the accounts. A contract gets slots in proportion to those that it has."""
    # Slots without code would prevent a creation (EIP-7610), and reth lacks that rule.
    storages = [it["storage"] for it in alloc.values() if it.get("code", "0x") != "0x"]
    for storage in source.choices(storages, list(map(len, storages)), k=keys // 2):
        storage[f"0x{source.getrandbits(256):064x}"] = f"0x{source.getrandbits(80):020x}"
    added = [f"0x{source.getrandbits(160):040x}" for _ in range(keys // 2)]
    alloc.update((address, {"balance": hex(source.getrandbits(60))}) for address in added)
    return added


def real_bodies(groups: list[list[Snapshot]]) -> tuple[dict[str, Any], list[Body]]:
    """The merged prestates, and one block for each group."""
    snapshots = [snapshot for group in groups for snapshot in group]
    alloc = merged([snapshot.alloc for snapshot in snapshots])
    kept = {}
    for next_index, snapshot in enumerate(snapshots, 1):
        # An account has the nonce of the last prestate that names it.
        later = {address for other in snapshots[next_index:] for address in other.alloc}
        senders = {transaction: sender for transaction in snapshot.transactions if (sender := sender_of(transaction)) not in later}
        for sender in senders.values():
            alloc.setdefault(sender, {"storage": {}})["balance"] = hex(PLENTY)
        kept[snapshot.number] = list(senders)
    # With the time of the first block, no transaction misses its deadline.
    return alloc, [([transaction for snapshot in group for transaction in kept[snapshot.number]], group[0].attributes) for group in groups]


@dataclass
class Chains:
    program: Program
    work: Path
    folders: list[list[Snapshot]]

    @cached_property
    def snapshots(self) -> list[Snapshot]:
        return sorted((snapshot for folder in self.folders for snapshot in folder), key=lambda snapshot: snapshot.number)

    @cached_property
    def groups(self) -> list[list[Snapshot]]:
        """The real blocks of the aged chain. Each joins some blocks of one folder."""
        return sorted((group for folder in self.folders for group in in_groups(folder, BLOCK_GAS)), key=lambda group: group[0].number)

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

    def real(self, age: int) -> Chain:
        """A chain with the transactions of all snapshots. It starts with their merged prestates."""
        chain = Chain(self.work / f"real-{keccak(words(*(it.number for it in self.snapshots))).hex()[:8]}-{age}")
        if not chain.folder.exists():
            world = World(self.codes, 1, 1_000, 10_000)
            alloc, real = real_bodies([[snapshot] for snapshot in self.snapshots])
            bodies = [([world.evaluate_point()], dict[str, str]()), *warm_up(world, age - 1), *real]
            self.build(chain, "cancun", self.genesis("cancun", 1, 120_000_000, world.alloc | alloc), bodies)
        return chain

    def aged(self, keys: int) -> Chain:
        """A chain with the joined snapshots and this many further keys. Generated blocks keep changing all parts of its state."""
        name = keccak(b"/".join(words(*(snapshot.number for snapshot in group)) for group in self.groups)).hex()[:8]
        chain = Chain(self.work / f"aged-{name}-{keys}", AGING_BLOCKS)
        if not chain.folder.exists():
            source = random.Random(0)
            world = World(self.codes, 1, 20_000, 0)
            alloc, real = real_bodies(self.groups)
            world.payees = grow(alloc, keys * 3 // 4, source) + grow(world.alloc, keys // 4, source)
            bodies = [(world.cold_block(COLD_TRANSACTIONS), dict[str, str]()) for _ in range(AGING_BLOCKS)]
            for body in real:
                if body is real[0]:
                    bodies.append(([world.evaluate_point()], {}))
                bodies += [*((world.cold_block(COLD_TRANSACTIONS), {}) for _ in range(BLOCKS_BETWEEN)), body]
            self.build(chain, "cancun", self.genesis("cancun", 1, 120_000_000, world.alloc | alloc), bodies)
        return chain

    def payments(self) -> Chain:
        """A chain with the transactions that `warpline load` sends for the payments mix. Its last blocks have no set-up."""
        chain = Chain(self.work / "payments")
        if not chain.folder.exists():
            genesis = self.genesis("osaka", 4242, 240_000_000, {FUNDED: {"balance": hex(10**27)}})
            bodies: list[Body] = [([], {})]
            gas = 0
            recorded = list(self.recorded_load(genesis))
            # The load ends with plain transfers, which return its coins.
            while recorded[-1][1] == TRANSFER_GAS:
                recorded.pop()
            for transaction, used in recorded:
                if gas >= BLOCK_GAS:
                    bodies.append(([], {}))
                    gas = 0
                bodies[-1][0].append(transaction)
                gas += used
            self.build(chain, "osaka", genesis, bodies[:-1])
        return chain

    def recorded_load(self, genesis: dict[str, Any]) -> Iterator[tuple[bytes, int]]:
        """The transactions of a load test in the order of their blocks, each with its gas."""
        with tempfile.TemporaryDirectory(dir=self.work) as temporary:
            file = Path(temporary, "genesis.json")
            file.write_text(json.dumps(genesis | {"gasLimit": hex(4_000_000_000)}))
            rpc = Client()
            options = ["--chain", file, "--mine", "250ms", "--txpool.max-account-slots", 10_000, "--http", "--http.api", "all", "--http.port", rpc.port.number]
            with serving(self.program.command("node", Path(temporary, "data"), *options), Path(temporary, "log"), rpc):
                timed([self.program.path, "load", f"http://127.0.0.1:{rpc.port.number}", "--workload", "payments-mix", "--rate", "1500", "--for", "15s"])
                for number in map(hex, range(1, int(rpc.call("eth_blockNumber"), 16) + 1)):
                    [[_, transactions, *_]] = items(as_bytes(rpc.call("debug_getRawBlock", number)))
                    for transaction, receipt in zip(transactions, rpc.call("eth_getBlockReceipts", number), strict=True):
                        yield transaction if isinstance(transaction, bytes) else rlp(transaction), int(receipt["gasUsed"], 16)

    def build(self, chain: Chain, fork: str, genesis: dict[str, Any], bodies: Iterable[Body]) -> None:
        print(f"building {chain.folder}", file=sys.stderr)
        with tempfile.TemporaryDirectory(dir=self.work) as temporary:
            new, blocks = Chain(Path(temporary) / "chain"), []
            new.folder.mkdir()
            new.genesis.write_text(json.dumps(genesis, separators=(",", ":")))
            new.rules.write_text(json.dumps(genesis | {"alloc": {}}))
            timed(self.program.init(Path(temporary, "data"), new.genesis))
            with (started(self.program, new.rules, Path(temporary), "--http.api", "all") as node,
                  (new.folder / "requests").open("wb") as requests, (new.folder / "chain.rlp").open("wb") as exported):
                hashes = [node.rpc.call("eth_getBlockByNumber", "0x0", False)["hash"]]
                timestamp = 0
                for transactions, attributes in bodies:
                    timestamp = max(timestamp + 1, int(attributes.get("timestamp", hex(SLOT_S * len(hashes))), 16))
                    calls = next_block(node.rpc, fork, hashes, (transactions, attributes | {"timestamp": hex(timestamp)}))
                    node.accept(*calls)
                    requests.writelines(it + b"\n" for it in calls)
                    exported.write(as_bytes(node.rpc.call("debug_getRawBlock", "latest")))
                    if len(hashes) - 1 == chain.imported:
                        exported.flush()
                        shutil.copy(exported.name, new.folder / "imported.rlp")
                    receipts = node.rpc.call("eth_getBlockReceipts", "latest")
                    failed = sum(it["status"] != "0x1" for it in receipts)
                    assert attributes or not failed, "each generated transaction succeeds"
                    gas = int(node.rpc.call("eth_getBlockByNumber", "latest", False)["gasUsed"], 16)
                    blocks.append({"gas": gas, "transactions": len(receipts), "failed": failed, "is_real": bool(attributes)})
            (new.folder / "blocks.json").write_text(json.dumps(blocks))
            new.folder.rename(chain.folder)


def next_block(rpc: Client, fork: str, hashes: list[str], body: Body) -> tuple[bytes, bytes]:
    """Builds a child of the last of `hashes`, and appends its hash. Returns the calls that make it the head."""
    (transactions, attributes), number, (new, choose) = body, len(hashes), VERSIONS[fork]
    noise = "0x" + keccak(words(number)).hex()
    usual = {"prevRandao": noise, "parentBeaconBlockRoot": noise, "withdrawals": [],
             "suggestedFeeRecipient": "0x" + "fe" * 20, **({"slotNumber": hex(number)} if fork == "amsterdam" else {})}
    built = rpc.call("testing_buildBlockV1", hashes[-1], {**usual, **attributes}, ["0x" + it.hex() for it in transactions], "0x")
    hashes.append(built["executionPayload"]["blockHash"])
    final, requests = hashes[max(0, number - FINAL_DEPTH)], [] if fork == "cancun" else [built["executionRequests"]]
    choice = {"headBlockHash": hashes[-1], "safeBlockHash": final, "finalizedBlockHash": final}
    return (encode_call(f"engine_newPayloadV{new}", [built["executionPayload"], [], noise, *requests]),
            encode_call(f"engine_forkchoiceUpdatedV{choose}", [choice, None]))
