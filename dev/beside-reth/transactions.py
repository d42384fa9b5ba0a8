"""Signs and encodes transactions."""

from collections.abc import Sequence
from typing import Any, TypeAlias

from coincurve import PrivateKey
from Crypto.Hash import keccak as sha3

# A string is hexadecimal data with the prefix 0x.
Item: TypeAlias = int | str | bytes | Sequence["Item"]
GWEI = 10**9


def keccak(data: bytes) -> bytes:
    return sha3.new(data=data, digest_bits=256).digest()


def as_bytes(value: int | str | bytes) -> bytes:
    if isinstance(value, int):
        return value.to_bytes(-(-value.bit_length() // 8))
    return bytes.fromhex(value[2:]) if isinstance(value, str) else value


def words(*values: int | str | bytes) -> bytes:
    return b"".join(as_bytes(it).rjust(32, b"\0") for it in values)


def address_of(preimage: bytes) -> str:
    return "0x" + keccak(preimage)[12:].hex()


def rlp(item: Item) -> bytes:
    if isinstance(item, int | str | bytes):
        offset, payload = 0x80, as_bytes(item)
        if len(payload) == 1 and payload[0] < offset:
            return payload
    else:
        offset, payload = 0xC0, b"".join(rlp(it) for it in item)
    length = as_bytes(len(payload)) if len(payload) > 55 else b""
    return bytes([offset + (55 + len(length) if length else len(payload))]) + length + payload


class Signer:
    """An account whose key anyone can compute."""

    def __init__(self, index: int) -> None:
        self.key = PrivateKey(keccak(b"signer" + words(index)))
        self.address = address_of(self.key.public_key.format(compressed=False)[1:])
        self.nonce = 0

    def send(self, chain_id: int, to: str, gas: int, data: bytes = b"", value: int = 0) -> bytes:
        """Its next transaction (EIP-1559)."""
        fields: list[Item] = [chain_id, self.nonce, GWEI, 100 * GWEI, gas, to, value, data, []]
        self.nonce += 1
        signature = self.key.sign_recoverable(b"\2" + rlp(fields), hasher=keccak)
        return b"\2" + rlp([*fields, signature[64], signature[:32].lstrip(b"\0"), signature[32:64].lstrip(b"\0")])


def encoded(transaction: dict[str, Any]) -> bytes:
    """The bytes of a mainnet transaction of type 0, 1 or 2, from its form in JSON-RPC."""

    def numbers(*names: str) -> list[Item]:
        return [int(transaction[it], 16) for it in names]

    kind = int(transaction.get("type", "0x0"), 16)
    prices = ["maxPriorityFeePerGas", "maxFeePerGas"] if kind == 2 else ["gasPrice"]
    fields = [*numbers("nonce", *prices, "gas"), transaction.get("to") or "0x", *numbers("value"), transaction["input"]]
    if kind:
        fields = [1, *fields, [[it["address"], it["storageKeys"]] for it in transaction["accessList"]]]
    return as_bytes(kind) + rlp(fields + numbers("v", "r", "s"))
