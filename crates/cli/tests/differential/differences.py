"""The known differences from anvil, and the comparison of two answers.

docs/contracts/anvil.md has a row with the reason for each `Difference`. The test allows or avoids a
difference only where it calls `allow` with its name.
"""

from collections import Counter
from enum import Enum

from nodes import Json


class Difference(Enum):
    BLOCK_HASHES = "Block hashes"
    BLOCK_SIZE = "Block sizes"
    EARLY_BLOBS = "Blob gas before Cancun"
    EARLY_GAS = "Gas before London"
    FIRST_TIME = "Time in block 0"
    RECEIPT_MEMBERS = "Members of receipts"
    SNAPSHOTS = "Snapshots"
    ROLLBACKS = "Rollbacks"
    REMOVED_LOGS = "Removed logs"
    NONCE_ORDER = "Order of nonces"
    FULL_BLOCKS = "Full blocks"
    FILLED_GAPS = "Filled gaps"
    QUEUED = "Queued transactions"
    EARLY_REFUSAL = "Invalid transactions"
    TWO_FAULTS = "Two faults"
    DELEGATIONS = "Delegations"
    DEFAULT_FEES = "Default fees"
    FEE_HISTORY = "Fee history"
    LOADED_HISTORY = "Loaded chains"


USED_NONCE = {"code": -32003, "message": "nonce too low"}
TOO_MUCH_GAS = {"code": -32000, "message": "intrinsic gas too high -- tx.gas_limit > env.block.gas_limit"}

uses: Counter[Difference] = Counter()


def allow(difference: Difference) -> bool:
    """Counts a use of the difference. Always true, so that it fits into a condition."""
    uses[difference] += 1
    return True


def may_differ(member: str, anvil: Json, ours: Json) -> bool:
    """Whether this member of two objects has a listed difference."""
    if member == "error" and (anvil.get(member), ours.get(member)) == (USED_NONCE, TOO_MUCH_GAS):
        return allow(Difference.TWO_FAULTS)
    if "parentHash" in anvil:
        if member in ("stateRoot", "mixHash") and member in ours:
            return allow(Difference.BLOCK_HASHES)
        # Warpline completes such a header when it loads it, because RLP has no gaps.
        is_filled = member not in anvil and "blobGasUsed" in ours
        if is_filled and member in ("baseFeePerGas", "withdrawals", "withdrawalsRoot"):
            return "parentBeaconBlockRoot" not in anvil and allow(Difference.EARLY_BLOBS)
        if member in ("blobGasUsed", "excessBlobGas", "size") and "parentBeaconBlockRoot" not in anvil:
            return allow(Difference.EARLY_BLOBS)
        if member == "size" and "withdrawals" in anvil:
            return int(ours[member], 16) == int(anvil[member], 16) + 1 and allow(Difference.BLOCK_SIZE)
    if member == "baseFeePerBlobGas" and set(ours.get(member, [])) == {"0x0"}:
        return allow(Difference.EARLY_BLOBS)
    if "cumulativeGasUsed" in anvil and member not in ours:
        is_idle = member == "blobGasPrice" and anvil["type"] != "0x3"
        return (is_idle or member == "blockTimestamp") and allow(Difference.RECEIPT_MEMBERS)
    return False


def compare(anvil: Json, ours: Json, path: str = "") -> list[str]:
    """Describes each unlisted difference."""
    if anvil == ours:
        return []
    found = []
    if isinstance(anvil, dict) and isinstance(ours, dict):
        for member in sorted(anvil.keys() | ours.keys()):
            left, right = anvil.get(member, "(missing)"), ours.get(member, "(missing)")
            if left != right and not may_differ(member, anvil, ours):
                found += compare(left, right, f"{path}.{member}")
    elif isinstance(anvil, list) and isinstance(ours, list) and len(anvil) == len(ours):
        for index, (left, right) in enumerate(zip(anvil, ours, strict=True)):
            found += compare(left, right, f"{path}[{index}]")
    else:
        found.append(f"{path}: anvil {anvil!r:.400}, we {ours!r:.400}")
    return found
