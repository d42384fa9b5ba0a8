"""Users who call mainnet's code of USDT, WETH and Uniswap V2."""

import hashlib
import random
from typing import Any

from transactions import Signer, address_of, as_bytes, keccak, words

USDT = "0xdac17f958d2ee523a2206206994597c13d831ec7"
WETH = "0xc02aaa39b223fe8d0a0e5c4f27ead9083c756cc2"
ROUTER = "0x7a250d5630b4cf539739df2c5dacb4c659f2488d"
PAIR = "0x0d4a11d5eeaac28ec3f61d100daf4d40471f1852"
CONTRACTS = [USDT, WETH, ROUTER, PAIR]
# The router derives the address of a pair from these two.
FACTORY = "0x5c69bee701ef814a2b6a3edd4b1652cb9cc5aa6f"
PAIR_CODE_HASH = "0x96e8ac4277198ff8b6f785478aa9a39f403cb768dd02cbee326c3e7da348845f"
# The slots of the contracts' variables.
USDT_BALANCES, WETH_BALANCES, WETH_ALLOWANCES = 2, 3, 4
PAIR_TOKENS, PAIR_RESERVES, PAIR_UNLOCKED = 6, 8, 12
TRANSFER = keccak(b"transfer(address,uint256)")[:4]
SWAP = keccak(b"swapExactTokensForTokens(uint256,uint256,address[],address,uint256)")[:4]
# USDT gets another address, so that the state of a real block fits beside it.
TOKEN = address_of(b"token")
PLENTY = 10**24
POINT_EVALUATION = f"0x{10:040x}"


def entry(mapping: int | bytes, key: str) -> bytes:
    return keccak(words(key, mapping))


class World:
    """The accounts of a genesis block, and a seeded source of their transactions."""

    def __init__(self, codes: dict[str, str], chain_id: int, users: int, idle: int, gas_factor: int = 1) -> None:
        self.codes, self.chain_id, self.gas_factor, self.random = codes, chain_id, gas_factor, random.Random(0)
        self.users = [Signer(it) for it in range(users)]
        self.holders = [it.address for it in self.users] + [address_of(words(it)) for it in range(idle)]
        self.alloc: dict[str, Any] = {it: {"balance": hex(PLENTY)} for it in self.holders}
        self.coins: list[str] = []
        self.payees = self.holders
        self.deploy(TOKEN, USDT, {entry(USDT_BALANCES, it): 10**12 for it in self.holders})

    def deploy(self, address: str, original: str, slots: dict[Any, Any]) -> None:
        storage = {"0x" + words(slot).hex(): "0x" + words(value).hex() for slot, value in slots.items()}
        self.alloc[address] = {"balance": "0x0", "nonce": "0x1", "code": self.codes[original], "storage": storage}

    def add_pairs(self, count: int) -> None:
        """Each pair trades WETH for a copy of it. The copy has the lower address, so it is the pair's first token."""
        self.coins = ["0x00" + address_of(b"coin" + words(it))[4:] for it in range(count)]
        owners = [it.address for it in self.users]
        allowances = {entry(entry(WETH_ALLOWANCES, it), ROUTER): 2**256 - 1 for it in owners}
        for coin in self.coins:
            pair = address_of(b"\xff" + as_bytes(FACTORY) + words(keccak(as_bytes(coin) + as_bytes(WETH)), PAIR_CODE_HASH))
            self.deploy(pair, PAIR, {PAIR_TOKENS: coin, PAIR_TOKENS + 1: WETH, PAIR_RESERVES: PLENTY * (2**112 + 1), PAIR_UNLOCKED: 1})
            self.deploy(coin, WETH, {entry(WETH_BALANCES, pair): PLENTY})
            owners.append(pair)
        self.deploy(WETH, WETH, allowances | {entry(WETH_BALANCES, it): PLENTY for it in owners})
        self.deploy(ROUTER, ROUTER, {})

    def block(self, count: int) -> list[bytes]:
        """Transactions of different users. With pairs, a half are swaps and a fifth are payments."""
        kinds = self.random.choices([self.transfer, self.swap, self.pay], [3, 5, 2] if self.coins else [1, 0, 0], k=count)
        return [kind(user) for kind, user in zip(kinds, self.random.sample(self.users, count), strict=True)]

    def cold_block(self, count: int) -> list[bytes]:
        """Transactions that each touch a random part of the state. Two thirds give tokens to a new holder, and the others are payments."""
        users = self.random.sample(self.users, count)
        return [self.transfer(user, new_share=1) if self.random.randrange(3) else self.pay(user) for user in users]

    def transfer(self, user: Signer, new_share: float = 0.1) -> bytes:
        to = self.random.randbytes(20) if self.random.random() < new_share else self.random.choice(self.holders)
        return user.send(self.chain_id, TOKEN, 90_000 * self.gas_factor, TRANSFER + words(to, self.random.randint(1, 999)))

    def swap(self, user: Signer) -> bytes:
        """The pairs' popularity follows Zipf's law."""
        [coin] = self.random.choices(self.coins, [1 / rank for rank, _ in enumerate(self.coins, 1)])
        arguments = words(self.random.randint(10**15, 10**16), 1, 5 * 32, user.address, 2**63, 2, WETH, coin)
        return user.send(self.chain_id, ROUTER, 200_000 * self.gas_factor, SWAP + arguments)

    def pay(self, user: Signer) -> bytes:
        return user.send(self.chain_id, self.random.choice(self.payees), 21_000, value=1)

    def evaluate_point(self) -> bytes:
        """Proves that the zero polynomial is zero (EIP-4844). Its commitment and the proof are the point at infinity.

        reth loads the KZG setup at its first point evaluation, which takes seconds once in a process.
        """
        point = b"\xc0" + bytes(47)
        return self.users[0].send(self.chain_id, POINT_EVALUATION, 100_000, words(b"\1" + hashlib.sha256(point).digest()[1:], 0, 0) + 2 * point)
