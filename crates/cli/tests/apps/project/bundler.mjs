// Pimlico's bundler alto estimates and lands ERC-4337 operations, of an account from a factory and of an EIP-7702 account.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { concat, id, parseEther, Wallet } from "ethers";
import { createPublicClient, http } from "viem";
import { createBundlerClient, entryPoint08Address, toSimple7702SmartAccount, toSmartAccount } from "viem/account-abstraction";
import { privateKeyToAccount } from "viem/accounts";
import { deploy, load, mined, provider, recipient, until, url, wallet } from "./chain.mjs";

const CREATE2_DEPLOYER = "0x4e59b44847b379578588920ca78fbf26c0b4956c";
// This salt gives the address on mainnet, by which alto recognises the version.
const ENTRY_POINT_SALT = "0x0a59dbff790c23c976a548690c27297883cc66b4c67024f9117b0238995e35e9";

const artefact = (name) => load(`@account-abstraction/contracts/artifacts/${name}.json`);
await mined(wallet.sendTransaction({ to: CREATE2_DEPLOYER, data: concat([ENTRY_POINT_SALT, artefact("EntryPoint").bytecode]) }));
assert.notEqual(await provider.getCode(entryPoint08Address), "0x");
const factory = await deploy(artefact("SimpleAccountFactory"), entryPoint08Address);
const implementation = (await deploy(artefact("Simple7702Account"))).target;

const chainId = Number((await provider.getNetwork()).chainId);
const client = createPublicClient({ chain: { id: chainId }, transport: http(url, { timeout: 0 }) });
const owner = privateKeyToAccount(id("owner"));
const delegated = await toSimple7702SmartAccount({ client, owner, implementation });
const factoryData = factory.interface.encodeFunctionData("createAccount", [owner.address, 0]);
// Both accounts encode calls and signatures alike.
const created = await toSmartAccount({
  ...delegated,
  authorization: undefined,
  getAddress: () => factory.getFunction("getAddress")(owner.address, 0),
  getFactoryArgs: () => ({ factory: factory.target, factoryData }),
});
const executor = new Wallet(id("executor"));
for (const { address } of [delegated, created, executor]) await mined(wallet.sendTransaction({ to: address, value: parseEther("10") }));

const options = [
  `--rpc-url=${url}`,
  `--port=${process.env.FREE_PORT}`,
  `--entrypoints=${entryPoint08Address}`,
  `--utility-private-key=${wallet.privateKey}`,
  `--executor-private-keys=${executor.privateKey}`,
  // The safe mode needs a JavaScript tracer.
  "--safe-mode=false",
];
const alto = spawn("node", ["--import", "./loopback.mjs", "node_modules/.bin/alto", ...options], { stdio: "inherit" });
alto.on("exit", (status) => assert.fail(`alto has ended with status ${status}`));
// `run.py` kills the process group.
alto.unref();
const bundler = createBundlerClient({ client, transport: http(`http://127.0.0.1:${process.env.FREE_PORT}`, { timeout: 0 }) });
await until(() => bundler.getSupportedEntryPoints().catch(() => false));

async function pay(account, nonce, authorization) {
  const before = await provider.getBalance(recipient);
  const { fast } = await bundler.request({ method: "pimlico_getUserOperationGasPrice" });
  // alto's price can change before the operation arrives.
  const fees = { maxFeePerGas: 2n * BigInt(fast.maxFeePerGas), maxPriorityFeePerGas: 2n * BigInt(fast.maxPriorityFeePerGas) };
  const hash = await bundler.sendUserOperation({ account, nonce, authorization, calls: [{ to: recipient, value: 7n }], ...fees });
  const { success } = await until(() => bundler.request({ method: "eth_getUserOperationReceipt", params: [hash] }));
  assert.ok(success);
  assert.equal(await provider.getBalance(recipient), before + 7n);
}

await pay(created, 0n);
await pay(delegated, 0n, await owner.signAuthorization({ address: implementation, chainId, nonce: 0 }));
assert.equal(await provider.getCode(owner.address), concat(["0xef0100", implementation]));
await pay(created, 1n);
await pay(delegated, 1n);
