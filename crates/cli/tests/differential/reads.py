"""Steps that only ask: calls, estimates, blocks, accounts, fees, logs and filters."""

from contracts import BLOCK, CODE, FEES, STORE, word
from differences import Difference, allow
from nodes import Json, Request
from world import ACCOUNTS, GWEI, SIGNERS, World


def old_number(world: World) -> int:
    """A block whose state anvil has, or the one after the head."""
    return world.random.randint(max(world.loaded, 0), world.head("number") + 1)


def block_of_state(world: World) -> Json:
    tags = ["latest", "latest", "pending", "pending", hex(old_number(world))]
    if world.loaded < 0 or not allow(Difference.LOADED_HISTORY):
        tags += [world.random.choice(["earliest", "safe", "finalized"])]
    return world.random.choice([*tags, {"blockHash": world.pair.head["hash"]}])


def call(world: World) -> Request:
    random = world.random
    method = random.choice(["eth_call"] * 4 + ["eth_estimateGas"] * 4 + ["eth_createAccessList"])
    if method == "eth_createAccessList" and not world.has_fork("berlin") and allow(Difference.EARLY_GAS):
        method = "eth_call"
    request = world.action()
    if request.get("to") == FEES and world.returned_to == world.pair.head["hash"]:
        allow(Difference.ROLLBACKS)
        request["to"] = BLOCK
    if world.chance(0.8):
        request["from"] = random.choice([*SIGNERS, *ACCOUNTS])
    if world.chance(0.2):
        request["gas"] = hex(random.choice([20_000, 22_000, 60_000, 10**8]))
    if "from" in request and world.chance(0.3):
        price = random.choice([0, 1, 200 * GWEI])
        dynamic = {"maxFeePerGas": hex(price), "maxPriorityFeePerGas": hex(min(price, GWEI))}
        request |= dynamic if world.has_fork("london") and world.chance(0.5) else {"gasPrice": hex(price)}
    if world.chance(0.3):
        return method, [request]
    if method == "eth_createAccessList" or world.chance(0.85):
        return method, [request, block_of_state(world)]
    state = {STORE: {"stateDiff": {"0x" + word(1): "0x" + word(9)}}, ACCOUNTS[-1]: {"balance": "0x5"}}
    return method, [request, block_of_state(world), state, {"time": hex(world.head("timestamp") + 60)}]


def account(world: World) -> Request:
    random, address = world.random, world.random.choice([*ACCOUNTS, *CODE])
    method = random.choice(["eth_getBalance", "eth_getTransactionCount", "eth_getCode", ""])
    if method:
        return method, [address, block_of_state(world)]
    return "eth_getStorageAt", [STORE, random.choice(["0x0", 1, "2"]), block_of_state(world)]


def chain(world: World) -> Request:
    random = world.random
    number = random.randint(0, world.head("number") + 1)
    block = random.choice([hex(number), number, "earliest", "safe", "finalized"])
    sent = random.choice(world.hashes or ["0x" + word(1)])
    requests: list[Request] = [
        ("eth_getBlockByNumber", [block, world.chance(0.5)]),
        ("eth_getBlockByHash", [world.pair.head["hash"], False]),
        ("eth_getBlockTransactionCountByNumber", [random.choice([hex(world.head("number")), "pending"])]),
        ("eth_getTransactionByBlockNumberAndIndex", [world.pair.head["number"], "0x0"]),
        ("eth_getTransactionByHash", [sent]),
        ("eth_getTransactionReceipt", [sent]),
    ]
    plain = ["eth_blockNumber", "eth_maxPriorityFeePerGas", "eth_coinbase", "eth_chainId"]
    plain += ["txpool_status", "txpool_inspect", "anvil_getAutomine", "anvil_getIntervalMining"]
    return random.choice([*requests, *requests, (random.choice(plain), []), (random.choice(plain), [])])


def fee_history(world: World) -> Request:
    # For an earlier range, anvil's last base fee is that after the head.
    allow(Difference.FEE_HISTORY)
    count = world.random.randint(1, 5)
    if world.loaded >= 0 and allow(Difference.LOADED_HISTORY):
        count = 1
    return "eth_feeHistory", [hex(count), "latest", world.random.choice([[], [25, 75], [0, 100]])]


def log_filter(world: World) -> Json:
    random = world.random
    members = {
        "address": random.choice([STORE, [STORE, BLOCK]]),
        "topics": random.choice([[], ["0x" + word(1)], [["0x" + word(0), "0x" + word(2)]]]),
        "fromBlock": random.choice(["earliest", "latest", hex(random.randint(0, world.head("number")))]),
    }
    return {name: value for name, value in members.items() if world.chance(0.6)}


def logs(world: World) -> Request:
    if world.chance(0.2):
        return "eth_getLogs", [{"blockHash": world.pair.head["hash"]}]
    last = world.random.choice(["latest", hex(world.head("number") + world.random.choice([0, 5]))])
    return "eth_getLogs", [{**log_filter(world), "toBlock": last}]


def read(world: World) -> None:
    kinds = [call, call, call, call, account, account, chain, chain, fee_history, logs]
    world.pair.ask([world.random.choice(kinds)(world) for _ in range(5)])


def read_pending_block(world: World) -> None:
    world.pair.ask([("eth_getBlockByNumber", ["pending", world.chance(0.5)])], has_new_blocks=True)


def use_filter(world: World) -> None:
    if world.filters and world.chance(0.75):
        world.pair.call_with("eth_getFilterChanges", world.random.choice(world.filters))
    elif world.chance(0.3):
        world.filters.append(world.pair.create("eth_newBlockFilter"))
    else:
        world.filters.append(world.pair.create("eth_newFilter", log_filter(world)))
