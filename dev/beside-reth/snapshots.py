"""Reads mainnet blocks with their prestates or witnesses. `warpline convert` checks the files, and gives them one format."""

import csv
import json
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nodes import timed
from transactions import items, keccak, rlp, sender_of, words
from zstandard import ZstdDecompressor

SHANGHAI_TO_PRAGUE = range(17_034_870, 22_431_084)
# A block with less gas says little about speed.
LEAST_GAS = 5_000_000
# crates/replay/src/capture defines the format. This start means version 1, with zstd.
CAPTURE_START, CAPTURE_HEAD_BYTES = b"\x89WLCAP\r\n\0\1\1", 67
# Indices in a header.
BENEFICIARY, NUMBER, GAS_USED, TIMESTAMP, RANDAO = 2, 8, 10, 11, 13
BLOB_TYPE = 3


@dataclass
class Snapshot:
    number: int
    gas: int
    # As in the Engine API.
    attributes: dict[str, str]
    transactions: list[bytes]
    # As in a genesis file.
    alloc: dict[str, Any]


def text(data: bytes) -> str:
    return "0x" + data.hex()


def quantity(data: bytes) -> str:
    return hex(int.from_bytes(data))


def traced_prestate(capture: bytes, program: str) -> dict[str, Any]:
    """The prestate in a witness. That has only the hashes of its keys, so an execution must find them."""
    with tempfile.NamedTemporaryFile(suffix=".capture") as file:
        Path(file.name).write_bytes(capture)
        traces = json.loads(timed([program, "trace", file.name, "--tracer", "prestateTracer"])[1])["traces"]
    first = merged([it["result"] for it in reversed(traces)])
    # reth refuses a genesis file with the tracer's other members, such as `codeHash`.
    return {address: {"balance": it["balance"], "nonce": hex(it.get("nonce", 0)), "code": it.get("code", "0x"), "storage": it["storage"]}
            for address, it in first.items() if it.get("nonce") or it.get("code") or int(it["balance"], 16)}


def merged(allocs: list[dict[str, Any]]) -> dict[str, Any]:
    """The last value of each account and slot."""
    found: dict[str, Any] = {}
    for alloc in allocs:
        for address, account in alloc.items():
            found[address] = account | {"storage": found.get(address, {}).get("storage", {}) | account.get("storage", {})}
    return found


def decode(capture: bytes, program: str) -> Snapshot:
    assert capture.startswith(CAPTURE_START), "the script knows the program's format of captures"
    [[block, _, _, is_witness, accounts, _, codes, *_]] = items(ZstdDecompressor().decompressobj().decompress(capture[CAPTURE_HEAD_BYTES:]))
    [[header, listed, *_]], code_of = items(block), {keccak(it): it for it in codes if it}
    alloc = traced_prestate(capture, program) if is_witness else {
        text(address): {"balance": quantity(balance), "nonce": quantity(nonce), "code": text(code_of.get(code_hash, b"")),
                        "storage": {text(words(slot)): text(words(value)) for slot, value in slots}}
        for address, balance, nonce, code_hash, slots in accounts if balance or nonce or code_hash in code_of}
    transactions = [it if isinstance(it, bytes) else rlp(it) for it in listed]
    # A block has no blobs, and the later transactions of such a sender would have a gap in their nonces.
    left_out = {sender_of(it) for it in transactions if it[0] == BLOB_TYPE}
    attributes = {"timestamp": quantity(header[TIMESTAMP]), "suggestedFeeRecipient": text(header[BENEFICIARY]), "prevRandao": text(header[RANDAO])}
    kept = [it for it in transactions if sender_of(it) not in left_out]
    return Snapshot(int.from_bytes(header[NUMBER]), int.from_bytes(header[GAS_USED]), attributes, kept, alloc)


def in_groups(snapshots: list[Snapshot], gas: int) -> list[list[Snapshot]]:
    """Consecutive blocks that have at least this much gas together. A remainder with less than half of it joins the last group."""
    groups = list[list[Snapshot]]()
    for snapshot in sorted(snapshots, key=lambda block: block.number):
        if not groups or sum(block.gas for block in groups[-1]) >= gas:
            groups.append([])
        groups[-1].append(snapshot)
    if len(groups) > 1 and 2 * sum(block.gas for block in groups[-1]) < gas:
        groups[-2:] = [groups[-2] + groups[-1]]
    return groups


def snapshots_in(folder: Path, program: str) -> list[Snapshot]:
    """The blocks that can run under Cancun."""
    found = []
    with tempfile.TemporaryDirectory() as captures:
        timed([program, "convert", str(folder), "--out", captures])
        for row in csv.DictReader(Path(captures, "index.csv").read_text().splitlines()):
            if row["chain_id"] == "1" and int(row["block_number"]) in SHANGHAI_TO_PRAGUE and int(row["gas_used"]) >= LEAST_GAS:
                with Path(captures, row["file"]).open("rb") as file:
                    file.seek(int(row["offset"]))
                    found.append(decode(file.read(int(row["bytes"])), program))
    return found
