// Sets up a workload on the node at ETH_RPC_URL, and mines one call of each user in one block.
// Writes the node's verdicts before and after that block to verdicts.json.

import assert from "node:assert";
import { readFileSync, writeFileSync } from "node:fs";
import { Contract, ContractFactory, JsonRpcProvider, MaxUint256, ZeroAddress as NOBODY, ZeroHash, concat, toBeHex, zeroPadValue } from "ethers";

const node = new JsonRpcProvider(process.env.ETH_RPC_URL, 31337, { staticNetwork: true, cacheTimeout: -1, batchMaxCount: 1 });
const [owner, ...users] = (await node.listAccounts()).slice(0, 33);
const ONE = 10n ** 18n;

const read = (file) => JSON.parse(readFileSync(file, "utf8"));
const named = (folder) => (path) => `node_modules/${folder}/${path}.sol/${path.split("/").at(-1)}.json`;
const own = (name) => `out/Small.sol/${name}.json`;
const [v3, periphery] = ["core", "periphery"].map((it) => named(`@uniswap/v3-${it}/artifacts/contracts`));
const v4 = named("@uniswap/v4-core/out");
const safe = named("@safe-global/safe-contracts/build/artifacts/contracts");
const aave = named("@aave/core-v3/artifacts/contracts");
const accounts = (name) => `node_modules/@account-abstraction/contracts/artifacts/${name}.json`;
const at = (file, address) => new Contract(address, read(file).abi, owner);
const payee = (index) => toBeHex(0x10000 + index, 20);

async function deploy(file, ...args) {
  const { abi, bytecode, linkReferences = {} } = read(file);
  let code = (bytecode.object ?? bytecode).slice(2);
  for (const [source, libraries] of Object.entries(linkReferences)) {
    const library = await deploy(aave(source.slice("contracts/".length, -".sol".length)));
    for (const { start } of Object.values(libraries).flat()) {
      code = code.slice(0, 2 * start) + library.target.slice(2) + code.slice(2 * start + 40);
    }
  }
  return new ContractFactory(abi, code, owner).deploy(...args);
}

async function token(spenders = [], name = "Token") {
  const made = await deploy(own(name));
  for (const user of [owner, ...users]) await made.mint(user, 10n ** 30n);
  return approve(made, spenders);
}

async function approve(made, spenders) {
  for (const user of [owner, ...users]) for (const spender of spenders) await made.connect(user).approve(spender, MaxUint256);
  return made;
}

const pair = async (spenders) => [await token(spenders), await token(spenders)].sort((a, b) => (BigInt(a.target) < BigInt(b.target) ? -1 : 1));

const transfers = (name) => async () => {
  const coin = await token([], name);
  return (_, index) => [coin.transfer, payee(index), ONE];
};

const stakes = (name) => async () => {
  const staking = await deploy(own(name));
  const coin = await token([staking]);
  return () => [staking.stake, coin, ONE];
};

const safes = (count) => async () => {
  const [singleton, factories] = [await deploy(safe("Safe")), []];
  while (factories.length < count) factories.push(await deploy(safe("proxies/SafeProxyFactory")));
  const setUp = (user) => singleton.interface.encodeFunctionData("setup", [[user.address], 1, NOBODY, "0x", NOBODY, NOBODY, 0, NOBODY]);
  return (user, index) => [factories[index % count].createProxyWithNonce, singleton, setUp(user), 0];
};

// Each workload returns a function that prepares one user, and gives the method to call with its arguments.
const workloads = {
  transfer: transfers("Token"),
  fee: transfers("FeeToken"),
  "fee-advised": transfers("ShardedFeeToken"),
  stake: stakes("Staking"),
  "stake-advised": stakes("ShardedStaking"),
  factory: safes(1),
  "factory-advised": safes(8),
  async guard() {
    const guarded = await deploy(own("Guarded"));
    return () => [guarded.set, 7];
  },
  async mint() {
    const nft = await deploy(own("Nft"));
    return (user) => [nft.mint, user];
  },
  async nft() {
    const nft = await deploy(own("Nft"));
    for (const user of users) await nft.mint(user);
    return (user, index) => [nft.transferFrom, user, payee(index), index];
  },
  async vault() {
    const [coin, code] = [await token(), await deploy(own("Vault"))];
    const proxy = await deploy("out/ERC1967Proxy.sol/ERC1967Proxy.json", code, code.interface.encodeFunctionData("initialize", [coin.target]));
    await approve(coin, [proxy]);
    return (user) => [code.attach(proxy.target).deposit, ONE, user];
  },
  async safe() {
    const creation = await safes(1)();
    return async (user, index) => {
      const [create, ...args] = creation(user, index);
      const wallet = at(safe("Safe"), await create.staticCall(...args));
      await create(...args);
      const approval = concat([zeroPadValue(user.address, 32), ZeroHash, "0x01"]);
      return [wallet.execTransaction, payee(index), 0, "0x", 0, 0, 0, 0, NOBODY, NOBODY, approval];
    };
  },
  async deposit() {
    const entry = await deploy(accounts("EntryPoint"));
    await entry.depositTo(owner, { value: ONE });
    return (user) => [entry.depositTo, user, { value: ONE }];
  },
  async operations() {
    const entry = await deploy(accounts("EntryPoint"));
    const factory = await deploy(accounts("SimpleAccountFactory"), entry);
    const code = at(accounts("SimpleAccount"), await factory.accountImplementation());
    const domain = { name: "ERC4337", version: "1", chainId: 31337, verifyingContract: entry.target };
    const fields = entry.getUserOpHash.fragment.inputs[0].components.slice(0, -1).map(({ name, type }) => ({ name, type }));
    return async (user) => {
      const wallet = await deploy("out/ERC1967Proxy.sol/ERC1967Proxy.json", code, code.interface.encodeFunctionData("initialize", [user.address]));
      await entry.depositTo(wallet, { value: ONE });
      const twice = (value) => concat([toBeHex(value, 16), toBeHex(value, 16)]);
      const operation = {
        ...{ sender: wallet.target, nonce: 0, initCode: "0x", callData: "0x", paymasterAndData: "0x" },
        ...{ accountGasLimits: twice(200000), preVerificationGas: 0, gasFees: twice(1) },
      };
      const signature = await user.signTypedData(domain, { PackedUserOperation: fields }, operation);
      return [entry.handleOps, [{ ...operation, signature }], user];
    };
  },
  async v3() {
    const factory = await deploy(v3("UniswapV3Factory"));
    const router = await deploy(periphery("SwapRouter"), factory, NOBODY);
    const positions = await deploy(periphery("NonfungiblePositionManager"), factory, NOBODY, NOBODY);
    const [a, b] = await pair([router, positions]);
    await positions.createAndInitializePoolIfNecessary(a, b, 3000, 2n ** 96n);
    await positions.mint([a, b, 3000, -6000, 6000, 10n ** 24n, 10n ** 24n, 0, 0, owner, MaxUint256]);
    return (user) => [router.exactInputSingle, [a, b, 3000, user, MaxUint256, ONE, 0, 0]];
  },
  async v4() {
    const manager = await deploy(v4("PoolManager"), owner);
    const [router, positions] = [await deploy(v4("PoolSwapTest"), manager), await deploy(v4("PoolModifyLiquidityTest"), manager)];
    const key = [...(await pair([router, positions])), 3000, 60, NOBODY];
    await manager.initialize(key, 2n ** 96n);
    await positions.modifyLiquidity(key, [-6000, 6000, 10n ** 24n, ZeroHash], "0x");
    return () => [router.swap, key, [true, -ONE, 4295128740], [false, false], "0x"];
  },
  async aave() {
    const provider = await deploy(aave("protocol/configuration/PoolAddressesProvider"), "market", owner);
    await provider.setACLAdmin(owner);
    const roles = await deploy(aave("protocol/configuration/ACLManager"), provider);
    await provider.setACLManager(roles);
    await roles.addPoolAdmin(owner);
    await provider.setPoolImpl(await deploy(aave("protocol/pool/Pool"), provider));
    await provider.setPoolConfiguratorImpl(await deploy(aave("protocol/pool/PoolConfigurator")));
    const pool = at(aave("protocol/pool/Pool"), await provider.getPool());
    const [coin, codes] = [await token([pool]), []];
    for (const name of ["AToken", "StableDebtToken", "VariableDebtToken"]) codes.push(await deploy(aave(`protocol/tokenization/${name}`), pool));
    const rates = await deploy(aave("protocol/pool/DefaultReserveInterestRateStrategy"), provider, ...Array(9).fill(10n ** 26n));
    const configurator = at(aave("protocol/pool/PoolConfigurator"), await provider.getPoolConfigurator());
    await configurator.initReserves([[...codes, 18, rates, coin, owner, NOBODY, ..."aavvss", "0x"]]);
    return (user) => [pool.supply, coin, ONE, user, 0];
  },
  async seaport() {
    const folder = "node_modules/@opensea/seaport-js/src/artifacts/seaport/contracts";
    const market = await deploy(`${folder}/Seaport.sol/Seaport.json`, await deploy(`${folder}/conduit/ConduitController.sol/LocalConduitController.json`));
    const [nft, sellers] = [await deploy(own("Nft")), (await node.listAccounts()).slice(32)];
    return async (_, index) => {
      const seller = sellers[index];
      await nft.mint(seller);
      await nft.connect(seller).setApprovalForAll(market, true);
      const order = [[seller, NOBODY, [[2, nft, index, 1, 1]], [[0, NOBODY, 0, ONE, ONE, seller]], 0, 0, MaxUint256, ZeroHash, 0, ZeroHash, 1], "0x"];
      await market.connect(seller).validate([order]);
      return [market.fulfillOrder, order, ZeroHash, { value: ONE }];
    };
  },
};

const [prepare, calls] = [await workloads[process.argv[2]](), []];
for (const [index, user] of users.entries()) {
  const [method, ...args] = await prepare(user, index);
  calls.push({ ...(await method.populateTransaction(...args)), gasLimit: 800000 });
}
const verdict = async () => {
  const { functions } = await node.send("warpline_explainContract", [calls[0].to]);
  return functions.find((it) => it.selector === calls[0].data.slice(0, 10))?.conflict ?? "missing";
};
const before = await verdict();
await node.send("evm_setAutomine", [false]);
for (const [index, user] of users.entries()) await user.sendUncheckedTransaction(calls[index]);
await node.send("evm_mine", []);
const receipts = await node.send("eth_getBlockReceipts", ["latest"]);
assert.deepEqual(receipts.map((it) => it.status), users.map(() => "0x1"));
const block = await node.send("warpline_explainBlock", ["latest"]);
writeFileSync("verdicts.json", JSON.stringify({ before, after: await verdict(), bottlenecks: block.bottlenecks }));
node.destroy();
