// Safe's protocol kit deploys a Safe of two owners, and executes a batch that needs both.

import assert from "node:assert/strict";
import Safe from "@safe-global/protocol-kit";
import { id, Wallet } from "ethers";
import { compiled, deploy, load, mined, provider, recipient, url, wallet } from "./chain.mjs";

const CONTRACTS = {
  safeSingletonAddress: "SafeL2.sol/SafeL2",
  safeProxyFactoryAddress: "proxies/SafeProxyFactory.sol/SafeProxyFactory",
  multiSendAddress: "libraries/MultiSend.sol/MultiSend",
  multiSendCallOnlyAddress: "libraries/MultiSendCallOnly.sol/MultiSendCallOnly",
  fallbackHandlerAddress: "handler/CompatibilityFallbackHandler.sol/CompatibilityFallbackHandler",
};
const addresses = {};
for (const [name, path] of Object.entries(CONTRACTS)) {
  addresses[name] = (await deploy(load(`@safe-global/safe-smart-account/build/artifacts/contracts/${path}.json`))).target;
}

const partner = new Wallet(id("partner"));
const owners = [wallet.address, partner.address];
const { chainId } = await provider.getNetwork();
const settings = { provider: url, signer: wallet.privateKey, contractNetworks: { [chainId]: addresses } };
const predictedSafe = { safeAccountConfig: { owners, threshold: 2 }, safeDeploymentConfig: { safeVersion: "1.5.0" } };
const predicted = await Safe.init({ ...settings, predictedSafe });
const safeAddress = await predicted.getAddress();
await mined(wallet.sendTransaction(await predicted.createSafeDeploymentTransaction()));
const safe = await Safe.init({ ...settings, safeAddress });
assert.deepEqual(await safe.getOwners(), owners);

const token = await deploy(compiled("Token"));
await mined(token.transfer(safeAddress, 100));
await mined(wallet.sendTransaction({ to: safeAddress, value: 100 }));
const transactions = [
  { to: recipient, value: "30", data: "0x" },
  { to: token.target, value: "0", data: token.interface.encodeFunctionData("transfer", [recipient, 40]) },
];
const batch = await safe.createTransaction({ transactions });
assert.equal(await safe.isValidTransaction(batch), false);
const signed = await (await safe.connect({ signer: partner.privateKey })).signTransaction(batch);
assert.equal(await safe.isValidTransaction(signed), true);
await mined(safe.executeTransaction(signed));

assert.equal(await provider.getBalance(recipient), 30n);
assert.equal(await token.balanceOf(recipient), 40n);
assert.equal(await safe.getNonce(), 1);
