"""Signs, encodes and decodes transactions."""

from collections.abc import Sequence
from typing import Any, TypeAlias

from coincurve import PrivateKey, PublicKey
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


def items(data: bytes) -> list[Any]:
    """Decodes consecutive items of valid RLP."""
    found, end = list[Any](), 0
    while end < len(data):
        code, start = data[end], end + 1
        length = code % 64
        if code < 0x80:
            start, length = end, 1
        elif length > 55:
            start, length = start + length - 55, int.from_bytes(data[start : start + length - 55])
        end = start + length
        found.append(items(data[start:end]) if code >= 0xC0 else data[start:end])
    return found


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


def sender_of(transaction: bytes) -> str:
    kind = transaction[:1] if transaction[0] < 0xC0 else b""
    [[*fields, v, r, s]] = items(transaction[len(kind) :])
    parity = int.from_bytes(v)
    if not kind:
        # EIP-155 adds the chain id.
        fields, parity = fields + ([(parity - 35) // 2, 0, 0] if parity >= 35 else []), (parity + 1) % 2
    key = PublicKey.from_signature_and_message(words(r, s) + bytes([parity]), kind + rlp(fields), hasher=keccak)
    return address_of(key.format(compressed=False)[1:])
