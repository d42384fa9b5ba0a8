"""Steps that mine, move the clock, edit accounts and return to earlier blocks."""

from contracts import CODE, STORE, slot_and_value, word
from differences import Difference, allow
from nodes import Json, Request
from sends import SMALL_GAS, is_crowded
from world import ACCOUNTS, AUTHORITY, GWEI, SIGNERS, World


def number(world: World, value: int) -> Json:
    """Tools write numbers in both ways."""
    return hex(value) if world.chance(0.5) else value


def mine(world: World) -> None:
    random = world.random
    time = number(world, world.head("timestamp") + random.choice([-1, 0, 1, 500]))
    blocks, interval = random.choice([0, 1, 1, 2, 3]), random.choice([0, 1, 12, 86400])
    requests: list[Request] = [
        ("evm_mine", []),
        ("evm_mine", []),
        ("evm_mine", [time]),
        ("evm_mine", [{"timestamp": time, "blocks": max(blocks, 1)}]),
        ("anvil_mine", [hex(blocks)]),
        ("anvil_mine", [hex(blocks), hex(interval)]),
        ("hardhat_mine", [hex(blocks), hex(interval)]),
        ("anvil_mine_detailed", []),
    ]
    world.pair.ask([random.choice(requests)], has_new_blocks=True)
    world.settle()


def set_mining(world: World) -> None:
    if world.chance(0.2):
        world.mines_at_once = False
        world.change("evm_setIntervalMining", world.random.choice([0, 86400]))
    elif world.mines_at_once or not is_crowded(world):
        world.set_automine(world.chance(0.4))


def move_time(world: World) -> None:
    random, pair = world.random, world.pair
    seconds = random.choice([0, 1, 60, 3600, 10**7])
    time = world.head("timestamp") + random.choice([-(10**6), -1, 0, 1, 100, 10**6])
    match random.randrange(9):
        case 0 | 1:
            pair.steps.append(f"the wall clock moves by {seconds % 1000} s")
            pair.setup.clock.set(pair.setup.clock.now + seconds % 1000)
        case 2 | 3:
            pair.call("evm_increaseTime", number(world, seconds))
        case 4 | 5:
            pair.call("evm_setNextBlockTimestamp", number(world, time))
            world.time_chosen_at = pair.head["hash"]
        case 6:
            pair.call("evm_setTime", time * random.choice([1, 1000]))
            world.time_chosen_at = pair.head["hash"]
        case 7:
            pair.call("anvil_setBlockTimestampInterval", seconds)
        case _:
            pair.call("anvil_removeBlockTimestampInterval")


def choose_value(world: World) -> None:
    random = world.random
    match random.randrange(6):
        case 0 | 1 | 2:
            fee = random.choice([0, 1, GWEI, 3 * GWEI, 100 * GWEI])
            world.change("anvil_setNextBlockBaseFeePerGas", number(world, fee))
        case 3:
            world.change("anvil_setMinGasPrice", hex(random.choice([0, 2 * GWEI])))
        case 4:
            world.change("anvil_setCoinbase", random.choice(ACCOUNTS))
        case _ if not is_crowded(world):
            world.change("evm_setBlockGasLimit", hex(random.choice([10**7, 3 * 10**7, 10**9])))


def edit(world: World) -> None:
    random, address = world.random, world.random.choice(ACCOUNTS)
    match random.randrange(5):
        case 0:
            lowest = int(address == AUTHORITY and allow(Difference.DELEGATIONS))
            world.change("anvil_setBalance", address, hex(random.choice([lowest, 10**15, 10**22])))
        case 1:
            world.change("anvil_addBalance", address, number(world, 10**9))
        case 2 if not (world.in_pool(address) and allow(Difference.QUEUED)):
            world.change("anvil_setNonce", address, number(world, random.randrange(100, 110)))
        case 3:
            code = random.choice(["", CODE[world.receiver(random.choice(list(CODE)))]])
            world.change("anvil_setCode", ACCOUNTS[-1], "0x" + code)
        case _:
            slot = random.choice([0, 1, "0x2", "0x" + word(1)])
            world.change("anvil_setStorageAt", STORE, slot, "0x" + word(random.choice([0, 5])))


def take_snapshot(world: World) -> None:
    # No request can give these back to anvil.
    if world.in_pool() or world.time_chosen_at == world.pair.head["hash"]:
        allow(Difference.SNAPSHOTS)
    elif (snapshot := world.snapshot()).clock_lead >= 0:
        world.snapshots.append(snapshot)


def revert(world: World) -> None:
    if world.snapshots:
        index = world.random.randrange(len(world.snapshots))
        snapshot, world.snapshots = world.snapshots[index], world.snapshots[:index]
        world.revert(snapshot)
        if world.chance(0.2):
            world.change("evm_revert", snapshot.id)


def base_fee_after(block: Json) -> int:
    """The base fee by EIP-1559, with anvil's exceptions for the first block and for zero."""
    fee, used = int(block["baseFeePerGas"], 16), int(block["gasUsed"], 16)
    target = int(block["gasLimit"], 16) // 2
    if fee == 0 or block["number"] == "0x0":
        return fee
    change = fee * abs(used - target) // target // 8
    return fee + max(change, 1) if used > target else fee - change


def roll_back(world: World) -> None:
    """Removes blocks, and perhaps replaces them."""
    random, pair = world.random, world.pair
    depth = random.randint(1, 3)
    target = world.head("number") - depth
    if target < 0:
        world.change("anvil_rollback", depth)
        return
    if target <= world.loaded and allow(Difference.LOADED_HISTORY):
        return
    if world.in_pool() and allow(Difference.QUEUED):
        world.change("anvil_dropAllTransactions")
    world.forget_filters()
    world.snapshots = [it for it in world.snapshots if it.number <= target]
    block = pair.call("eth_getBlockByNumber", hex(target), False)
    if world.has_fork("london"):
        fee = hex(base_fee_after(block))
        pair.correct_anvil(Difference.ROLLBACKS, "anvil_setNextBlockBaseFeePerGas", fee)
    if world.chance(0.5):
        pair.call("anvil_rollback", depth)
        world.returned_to = block["hash"]
    else:
        placed = []
        for sender in random.sample(SIGNERS, random.randrange(3)):
            if int(pair.call("eth_getBalance", sender, hex(target)), 16) > 10**20:
                request = {"from": sender, "to": world.receiver(STORE), "data": slot_and_value(random)}
                request |= {"gas": hex(SMALL_GAS), "gasPrice": hex(random.randint(200, 203) * GWEI)}
                placed.append([request, random.randrange(depth)])
        pair.call("anvil_reorg", depth, placed)
    pair.head, world.time_chosen_at = block, ""
    world.settle()
