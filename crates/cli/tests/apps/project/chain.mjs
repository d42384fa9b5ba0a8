// The funded account on the chain at RPC_URL, through ethers. `run.py` sets the deadline of all waits.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { ContractFactory, JsonRpcProvider, Wallet } from "ethers";

export const url = process.env.RPC_URL;
// With its cache, ethers repeats a nonce if a block takes less than 250 ms.
export const provider = new JsonRpcProvider(url, undefined, { cacheTimeout: -1 });
export const wallet = new Wallet(process.env.PRIVATE_KEY, provider);
export const recipient = "0x1111111111111111111111111111111111111111";
export const load = createRequire(import.meta.url);

/** Returns the artefact of a contract in the folder `contracts`. */
export function compiled(name) {
  return load(`./artifacts/contracts/${name}.sol/${name}.json`);
}

/** Returns the first true result of `poll`. */
export async function until(poll) {
  for (;;) {
    const result = await poll();
    if (result) return result;
    await sleep(100);
  }
}

/** Returns the receipt of a successful transaction. It polls, because an idle chain has no further block to wake a listener. */
export async function mined(sent) {
  const { hash, gasLimit } = await sent;
  const receipt = await until(() => provider.getTransactionReceipt(hash));
  assert.equal(receipt.status, 1, `${hash} has failed, and used ${receipt.gasUsed} of ${gasLimit} gas`);
  return receipt;
}

export async function deploy({ abi, bytecode }, ...parameters) {
  const contract = await new ContractFactory(abi, bytecode, wallet).deploy(...parameters);
  await mined(contract.deploymentTransaction());
  return contract;
}

/** Sends nothing until the last block is this old, both by its timestamp and by its arrival. */
export async function idle(seconds) {
  const { timestamp } = await provider.getBlock("latest");
  const end = Math.max(Date.now(), timestamp * 1000) + seconds * 1000;
  await until(() => Date.now() > end);
}
