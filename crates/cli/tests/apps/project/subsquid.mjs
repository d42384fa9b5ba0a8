// Subsquid indexes logs, traces and state diffs from block 0, with its default methods.

import assert from "node:assert/strict";
import { EvmBatchProcessor } from "@subsquid/evm-processor";
import { toBeHex, ZeroHash } from "ethers";
import { compiled, deploy, mined, recipient, url } from "./chain.mjs";

const forwarder = await deploy(compiled("Forwarder"));
const address = forwarder.target.toLowerCase();
const last = await mined(forwarder.forward(recipient, { value: 7 }));

const blocks = [];
const database = { connect: async () => ({ height: -1, hash: "0x" }), transact: (_, handle) => handle() };
new EvmBatchProcessor()
  .setRpcEndpoint(url)
  .setFinalityConfirmation(0)
  .setBlockRange({ from: 0, to: last.blockNumber })
  .setFields({ trace: { callTo: true, callValue: true, createResultAddress: true } })
  .includeAllBlocks()
  .addLog({})
  .addTrace({})
  .addStateDiff({ address: [address], key: [ZeroHash] })
  .run(database, async (batch) => void blocks.push(...batch.blocks));

// The processor ends the process after the last block.
process.on("exit", (status) => {
  if (status !== 0) return;
  process.exitCode = 1;
  const all = (kind) => blocks.flatMap((block) => block[kind]);
  assert.deepEqual(all("header").map((it) => it.height), [...Array(last.blockNumber + 1).keys()]);
  assert.equal(blocks.at(-1).header.hash, last.blockHash);
  assert.deepEqual(all("logs").map((it) => [it.address, it.data]), [[address, toBeHex(7, 32)]]);
  assert.deepEqual(all("stateDiffs").map((it) => it.next), [toBeHex(7, 32)]);
  assert.deepEqual(all("traces").map((it) => [it.traceAddress, it.type, it.error ?? it.action?.to ?? it.result.address, it.action?.value]), [
    [[], "create", address, undefined],
    [[], "call", address, 7n],
    [[0], "create", "execution reverted", undefined],
    [[1], "call", recipient, 7n],
  ]);
  process.exitCode = 0;
});
