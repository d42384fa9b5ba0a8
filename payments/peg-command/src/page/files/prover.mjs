// Decrypts and proves in the browser, with the code of the commands as WebAssembly (payments/confidential/prover).

import { words } from "./server.mjs";
import { bytes } from "./tokens.mjs";

/** The index of a name is its operation code in the WebAssembly module. */
const OPERATIONS = /** @type {const} */ ([
  "registration",
  "available",
  "pending",
  "sent",
  "received",
  "pay",
  "withdraw",
  "handOver",
]);

/** @typedef {(operation: typeof OPERATIONS[number], input?: bigint[], amount?: bigint) => bigint[]} Prover */

/**
 * @param {string} secret The view key as in its file: `0x` and 128 digits. It stays in memory.
 * @returns {Promise<Prover>}
 */
export async function openProver(secret) {
  let [inputBytes, outputHex] = [new Uint8Array(), ""];
  /** @type {(at: number, length: number) => Uint8Array<ArrayBuffer>} */
  const memory = (at, length) => new Uint8Array(exports.memory.buffer, at, length);
  /** @type {Record<string, (at: number, length: number) => unknown>} */
  const page = {
    read: (at, length) => memory(at, length).set(inputBytes),
    random: (at, length) => crypto.getRandomValues(memory(at, length)),
    write: (at, length) =>
      (outputHex = Array.from(memory(at, length), (it) => it.toString(16).padStart(2, "0")).join("")),
  };
  /** @type {any} */
  const exports = (await WebAssembly.instantiateStreaming(fetch("wallet/prover.wasm"), { page })).instance.exports;
  return (operation, input = [], amount = 0n) => {
    [inputBytes, outputHex] = [
      bytes(secret.slice(2) + input.map((it) => it.toString(16).padStart(64, "0")).join("")),
      "",
    ];
    exports.run(OPERATIONS.indexOf(operation), inputBytes.length, amount);
    if (!outputHex)
      throw new Error("Your key does not fit this balance. Reload the page, and use the wallet that set it up.");
    return words(outputHex);
  };
}
