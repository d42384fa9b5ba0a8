"""What a sequence remembers about the two nodes, in order to choose its next step."""

from dataclasses import dataclass, field
from random import Random

from contracts import BLOCK, CODE, DESTROY, FORWARD, STORE, action
from differences import Difference, allow
from nodes import START_TIME, Json
from pair import Pair

GWEI = 10**9
SIGNERS = [
    "0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266",
    "0x70997970c51812dc3a010c7d01b50e0d17dc79c8",
    "0x3c44cdddb6a900fa2b585dd299e03d12fa4293bc",
]
# The nodes have no key for this account.
STRANGER = "0x" + "5a" * 20
# The account of the private key 1, which signs delegations.
AUTHORITY = "0x7e5f4552091a69125d5dfcb7b8c2659029395bdf"
ACCOUNTS = [*SIGNERS, STRANGER, AUTHORITY, "0x" + "e0" * 20]
FORKS = ["byzantium", "istanbul", "berlin", "london", "paris", "shanghai", "cancun", "prague", "osaka"]


def random_options(random: Random) -> list[str]:
    choices = [
        (0.5, ["--hardfork", random.choice(FORKS)]),
        (0.3, ["--base-fee", str(random.choice([0, 0, 7, 50 * GWEI]))]),
        (0.2, ["--gas-limit", str(random.choice([8_000_000, 10**9]))]),
        (0.2, ["--gas-price", str(random.choice([0, 3 * GWEI]))]),
        (0.2, ["--chain-id", "1337"]),
        (0.2, ["--order", "fifo"]),
        (0.2, ["--timestamp", str(START_TIME + random.choice([-(10**8), 10**6]))]),
        (0.3, ["--slots-in-an-epoch", str(random.choice([0, 1, 2]))]),
        (0.1, ["--auto-impersonate"]),
        (0.1, ["--disable-min-priority-fee"]),
        (0.3, random.choice([["--no-mining"], ["--block-time", "86400"]])),
    ]
    chosen = (option for share, option in choices if random.random() < share)
    return ["--accounts", "3", *(word for option in chosen for word in option)]


@dataclass(frozen=True)
class Snapshot:
    """A snapshot, with the values that anvil does not restore."""

    id: str
    number: int
    clock_lead: int
    base_fee: str
    gas_limit: str


@dataclass
class World:
    pair: Pair
    random: Random
    mines_at_once: bool = True
    # The hash of the head while a client's choice of the next time is in force.
    time_chosen_at: str = ""
    # The hash of the head while anvil's calls see the base fee of a removed block.
    returned_to: str = ""
    # The number of the head of a loaded chain.
    loaded: int = -1
    snapshots: list[Snapshot] = field(default_factory=list)
    filters: list[tuple[str, str]] = field(default_factory=list)
    hashes: list[str] = field(default_factory=list)
    signed: list[str] = field(default_factory=list)

    def option(self, name: str, default: str) -> str:
        options = self.pair.options
        return options[options.index(name) + 1] if name in options else default

    def has_fork(self, fork: str) -> bool:
        return FORKS.index(self.option("--hardfork", "osaka")) >= FORKS.index(fork)

    def head(self, member: str) -> int:
        return int(self.pair.head[member], 16)

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def waiting(self, part: str, sender: str | None = None) -> list[Json]:
        """The `pending` or `queued` transactions, in order of senders and nonces."""
        found = [it for nonces in self.pair.pool[part].values() for it in nonces.values()]
        found.sort(key=lambda it: (it["from"], int(it["nonce"], 16)))
        return [it for it in found if sender in (None, it["from"])]

    def in_pool(self, sender: str | None = None) -> list[Json]:
        return self.waiting("pending", sender) + self.waiting("queued", sender)

    def receiver(self, wanted: str) -> str:
        """Avoids stores and refunds before London."""
        is_costly = wanted in (STORE, FORWARD, DESTROY) and not self.has_fork("london")
        return BLOCK if is_costly and allow(Difference.EARLY_GAS) else wanted

    def action(self) -> Json:
        chosen = action(self.random, ACCOUNTS, self.head("timestamp"))
        if chosen.get("data") == "0x" + CODE[DESTROY]:
            chosen["data"] = "0x" + CODE[self.receiver(DESTROY)]
        return chosen | ({"to": self.receiver(chosen["to"])} if "to" in chosen else {})

    def settle(self) -> None:
        self.pair.settle(self.mines_at_once)

    def change(self, method: str, *params: Json) -> Json:
        result = self.pair.call(method, *params)
        self.settle()
        return result

    def set_automine(self, is_on: bool) -> None:
        self.mines_at_once = is_on
        self.change("evm_setAutomine", is_on)

    def next_block(self) -> Json:
        """The base fee and the gas limit of the next block."""
        return self.pair.call("anvil_nodeInfo")["environment"]

    def install(self) -> None:
        for address, code in CODE.items():
            self.pair.call("anvil_setCode", address, "0x" + code)
        self.pair.call("anvil_setBalance", STRANGER, hex(10**21))
        allow(Difference.DELEGATIONS)
        self.pair.call("anvil_setBalance", AUTHORITY, "0x1")
        # anvil takes the time of block 0 for 1, until it returns to this block.
        allow(Difference.FIRST_TIME)
        self.pair.call("evm_revert", self.pair.call("evm_snapshot"))

    def snapshot(self) -> Snapshot:
        now = self.pair.setup.clock.now + self.pair.call("evm_increaseTime", 0)
        values = self.next_block()
        lead = now - self.head("timestamp")
        name = self.pair.call("evm_snapshot")
        return Snapshot(name, self.head("number"), lead, values["baseFee"], values["gasLimit"])

    def revert(self, snapshot: Snapshot) -> None:
        self.forget_filters()
        self.pair.call("evm_revert", snapshot.id)
        correct = self.pair.correct_anvil
        if self.in_pool():
            correct(Difference.SNAPSHOTS, "anvil_dropAllTransactions")
        if self.has_fork("london"):
            correct(Difference.SNAPSHOTS, "anvil_setNextBlockBaseFeePerGas", snapshot.base_fee)
        if snapshot.clock_lead:
            correct(Difference.SNAPSHOTS, "evm_increaseTime", snapshot.clock_lead)
        correct(Difference.SNAPSHOTS, "evm_setBlockGasLimit", snapshot.gas_limit)
        self.settle()
        self.time_chosen_at, self.returned_to = "", self.pair.head["hash"]

    def forget_filters(self) -> None:
        """Removes the filters before blocks are removed."""
        while self.filters and allow(Difference.REMOVED_LOGS):
            self.pair.call_with("eth_uninstallFilter", self.filters.pop())
