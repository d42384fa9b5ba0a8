"""Small contracts, and random calls of them."""

from random import Random

from nodes import Json

# Stores its second word in the slot that the first names, and logs both. Returns the old value.
STORE = "0x" + "c1" * 20
# Logs and returns TIMESTAMP, NUMBER, COINBASE, GASLIMIT, CALLER and GAS.
BLOCK = "0x" + "c2" * 20
# Returns GASPRICE and BASEFEE.
FEES = "0x" + "c3" * 20
# Reverts with its input.
REVERT = "0x" + "c4" * 20
# Passes its input to STORE, and reverts if that call fails.
FORWARD = "0x" + "c5" * 20
# Reverts before the time in its first word.
LOCK = "0x" + "c6" * 20
# These halt at an invalid opcode, at a bad jump, and at too much memory.
HALTS = ["0x" + it * 20 for it in ("c7", "c8", "c9")]
# Destroys itself in favour of the caller.
DESTROY = "0x" + "ca" * 20

CODE = {
    STORE: "60003554602052602035806000526000355560003560206000a160206020f3",
    BLOCK: "42600052436020524160405245606052336080525a60a05260c06000a060c06000f3",
    FEES: "3a6000524860205260406000f3",
    REVERT: "366000600037366000fd",
    FORWARD: f"36600060003760006000366000600073{STORE[2:]}5af1602e5760006000fd5b00",
    LOCK: "6000354210600957005b60006000fd",
    HALTS[0]: "fe",
    HALTS[1]: "600056",
    HALTS[2]: "600164ffffffffff52",
    DESTROY: "33ff",
}


def word(number: int) -> str:
    return f"{number:064x}"


REVERT_DATA = [
    "",
    "08c379a0" + word(32) + word(2) + b"no".hex().ljust(64, "0"),
    "4e487b71" + word(0x11),
    "4e487b71" + word(0x99),
    "e450d38c",
    "e450d38c" + word(0xFF),
    "e450d38c" + word(7),
    b"plain text".hex(),
    "ff",
]


def creation(code: str) -> str:
    """Initcode that deploys `code`."""
    return f"0x60{len(code) // 2:02x}80600b6000396000f3{code}"


def slot_and_value(random: Random) -> str:
    return "0x" + word(random.randrange(3)) + word(random.choice([0, 0, 1, 7, 2**255]))


def action(random: Random, accounts: list[str], now: int) -> Json:
    """The receiver, the value and the input of a transaction or call."""
    value = hex(random.choice([0, 1, 10**18]))
    actions = [
        (5, {"to": random.choice(accounts), "value": value}),
        (1, {"to": random.choice(accounts), "input": "0x" + "ab00" * random.randrange(40)}),
        (6, {"to": STORE, "data": slot_and_value(random)}),
        (2, {"to": FORWARD, "data": slot_and_value(random), "value": value}),
        (3, {"to": BLOCK}),
        (2, {"to": FEES}),
        (2, {"to": REVERT, "data": "0x" + random.choice(REVERT_DATA)}),
        (2, {"to": LOCK, "data": "0x" + word(max(0, now + random.choice([0, 1, 60, 3600])))}),
        (1, {"to": random.choice(HALTS)}),
        (0.3, {"to": DESTROY, "value": value}),
        (2, {"data": creation(random.choice(list(CODE.values()))), "value": value}),
        (0.5, {"data": "0x" + random.choice(["", "60006000fd", "fe", "33ff"])}),
    ]
    return random.choices([it for _, it in actions], [weight for weight, _ in actions])[0]
