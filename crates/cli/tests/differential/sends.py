"""Steps that send transactions, or remove them from the pool."""

from contracts import BLOCK, HALTS, STORE, slot_and_value, word
from differences import Difference, allow
from nodes import Json
from world import AUTHORITY, GWEI, SIGNERS, STRANGER, World

# The order of secp256k1, and the x coordinate of its generator.
ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
GENERATOR = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
# The gas limit of transactions that share a block.
SMALL_GAS = 200_000


def delegation(world: World) -> Json:
    """Signs a delegation of AUTHORITY (EIP-7702) for every chain. The nonce of the signature is 1."""
    nonce = int(world.pair.call("eth_getTransactionCount", AUTHORITY, "latest"), 16) % 128
    address = world.random.choice([STORE, BLOCK, "0x" + "00" * 20])
    message = f"0x05d78094{address[2:]}{nonce or 0x80:02x}"
    s = (int(world.pair.call("web3_sha3", message), 16) + GENERATOR) % ORDER
    signature = {"r": hex(GENERATOR), "s": hex(min(s, ORDER - s)), "yParity": hex(2 * s > ORDER)}
    return {"chainId": "0x0", "address": address, "nonce": hex(nonce), **signature}


def fees(world: World) -> Json:
    random, price = world.random, world.pair.gas_price
    cap = price + random.choice([0, 1, GWEI, 5 * GWEI])
    tip = min(cap, random.choice([0, 1, GWEI, 3 * GWEI]))
    choices = [{"gasPrice": hex(cap)}]
    if world.has_fork("london") or world.chance(0.05):
        choices += [{"maxFeePerGas": hex(cap), "maxPriorityFeePerGas": hex(tip)}] * 2
    if world.has_fork("london") and price >= GWEI:
        choices += [{}, {}, {}, {"maxFeePerGas": hex(cap)}, {"maxPriorityFeePerGas": hex(GWEI)}]
    else:
        allow(Difference.DEFAULT_FEES)
    return random.choice(choices)


def transaction(world: World, sender: str) -> Json:
    """A request that the nodes accept, unless its type is too new."""
    request = {"from": sender, **world.action(), **fees(world)}
    if world.chance(0.15):
        request["accessList"] = [{"address": STORE, "storageKeys": ["0x" + word(1)]}]
    can_delegate = "to" in request and "gasPrice" not in request and world.has_fork("london")
    if can_delegate and world.chance(0.1 if world.has_fork("prague") else 0.01):
        request["authorizationList"] = [delegation(world)]
    if world.chance(0.4):
        # anvil accepts a limit between 21,000 and the intrinsic gas.
        allow(Difference.EARLY_REFUSAL)
        is_plain = "to" in request and not {"accessList", "authorizationList"} & request.keys()
        request["gas"] = hex(world.random.choice([30_000 if is_plain else 65_000, SMALL_GAS]))
    return request


def submit(world: World, request: Json, is_signed: bool = False) -> None:
    pair, sender = world.pair, request["from"]
    if is_signed:
        raw = pair.call("eth_signTransaction", request)
        sent = raw and pair.call("eth_sendRawTransaction", raw)
        world.signed += [raw] if sent else []
    elif world.chance(0.3 if sender == STRANGER else 0.05):
        sent = pair.call("eth_sendUnsignedTransaction", request)
    else:
        sent = pair.call("eth_sendTransaction", request)
    world.hashes += [sent] if sent else []
    world.settle()


def has_large(world: World) -> bool:
    return any(int(it["gas"], 16) > SMALL_GAS for it in world.in_pool())


def is_crowded(world: World) -> bool:
    """Whether a further transaction could be left out of the next block, and have a successor."""
    return (has_large(world) or len(world.in_pool()) > 20) and allow(Difference.FULL_BLOCKS)


def send(world: World, gap: int = 0) -> None:
    sender = world.random.choice([*SIGNERS, STRANGER])
    is_behind = bool(world.in_pool(sender))
    if (is_behind or gap) and is_crowded(world):
        return
    if is_behind and allow(Difference.NONCE_ORDER) and sender == STRANGER:
        return
    has_rivals = any(it["from"] != sender for it in world.waiting("pending"))
    if has_rivals and world.waiting("queued", sender) and allow(Difference.FILLED_GAPS):
        return
    request = transaction(world, sender)
    senders = [it["from"] for it in world.in_pool()]
    if gap or is_behind or world.waiting("queued") or len(set(senders)) < len(senders):
        # Without a limit, a failing transaction would get the gas of a whole block.
        allow(Difference.FULL_BLOCKS)
        request.setdefault("gas", hex(SMALL_GAS))
    if gap:
        nonce = hex(int(world.pair.call("eth_getTransactionCount", sender, "pending"), 16) + gap)
        if any(it["nonce"] == nonce for it in world.in_pool(sender)) and allow(Difference.QUEUED):
            return
        request["nonce"] = nonce
    pauses = is_behind and world.mines_at_once and allow(Difference.FILLED_GAPS)
    if pauses:
        world.set_automine(False)
    submit(world, request, is_behind or (sender != STRANGER and world.chance(0.3)))
    if pauses:
        world.set_automine(True)


def send_after_gap(world: World) -> None:
    send(world, world.random.choice([1, 1, 2]))


def send_burst(world: World) -> None:
    """Several transactions of one sender with default fees, as scripts send them."""
    if world.in_pool() or not world.has_fork("london") or world.pair.gas_price < GWEI:
        return
    sender = world.random.choice(SIGNERS)
    for _ in range(3):
        # Each block may lower the gas price.
        if world.pair.gas_price < GWEI and allow(Difference.DEFAULT_FEES):
            break
        submit(world, {"from": sender, "to": STORE, "data": slot_and_value(world.random)})
    world.change("evm_mine")


def send_large(world: World) -> None:
    """Much call data, or most of the gas of a block, which raises the base fee."""
    if not world.in_pool():
        request = {"from": SIGNERS[0], **fees(world)}
        if world.chance(0.1):
            submit(world, {**request, "to": SIGNERS[1], "data": "0x" + "00" * 200_000})
        else:
            gas = int(world.next_block()["gasLimit"], 16) * 9 // 10
            submit(world, {**request, "to": HALTS[0], "gas": hex(gas)})


def send_faulty(world: World) -> None:
    """A transaction with one fault."""
    random, sender = world.random, world.random.choice(SIGNERS)
    if world.in_pool(sender):
        return
    values, price = world.next_block(), hex(world.pair.gas_price + 1)
    request = {"from": sender, "to": SIGNERS[0], "gas": "0x5208", "gasPrice": price}
    faults: list[Json] = [
        {"value": hex(10**30)},
        {"gas": hex(20_999)},
        {"gas": hex(int(values["gasLimit"], 16) + 1)},
        {"nonce": "0x0"},
    ]
    if base_fee := int(values["baseFee"], 16):
        faults += [{"gasPrice": hex(base_fee - 1)}] * 2
    if world.has_fork("london"):
        dynamic = {"gasPrice": None, "maxFeePerGas": price, "maxPriorityFeePerGas": "0x0"}
        faults += [{**dynamic, "maxPriorityFeePerGas": hex(10**15)}, {**dynamic, "chainId": "0x5"}]
    submit(world, {**request, **random.choice(faults)}, world.chance(0.5))


def send_again(world: World) -> None:
    """Repeats a signed transaction that is in the pool, or whose nonce is used."""
    if world.signed and not world.in_pool():
        world.change("eth_sendRawTransaction", world.signed[-1])
    elif pending := [it for it in world.waiting("pending") if it["r"] != "0x0"]:
        raw = world.pair.call("eth_getRawTransactionByHash", world.random.choice(pending)["hash"])
        world.change("eth_sendRawTransaction", raw)


def replace(world: World) -> None:
    if pending := [it for it in world.waiting("pending") if it["from"] != STRANGER]:
        old = world.random.choice(pending)
        price = int(old.get("maxFeePerGas") or old["gasPrice"], 16) + world.random.choice([0, 1, GWEI])
        request = {"from": old["from"], "nonce": old["nonce"], "to": BLOCK, "gas": hex(SMALL_GAS)}
        if world.has_fork("london") and world.chance(0.5):
            request |= {"maxFeePerGas": hex(price), "maxPriorityFeePerGas": "0x0"}
        else:
            request["gasPrice"] = hex(price)
        submit(world, request, is_signed=True)


def drop(world: World) -> None:
    pending = world.waiting("pending")
    if pending and world.chance(0.6) and allow(Difference.QUEUED):
        world.change("anvil_dropTransaction", world.random.choice(pending)["hash"])
    elif world.chance(0.5):
        world.change("anvil_removePoolTransactions", world.random.choice(SIGNERS))
    else:
        world.change("anvil_dropAllTransactions")


def impersonate(world: World) -> None:
    verb = "impersonate" if world.chance(0.8) else "stopImpersonating"
    world.pair.call(f"{world.random.choice(['anvil', 'hardhat'])}_{verb}Account", STRANGER)
