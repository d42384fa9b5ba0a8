// The part of an account's history that only the contracts' events show: stablecoins, the pool and liquidations.

import { fetchJson, settings } from "./server.mjs";
import { readOfferedTokens } from "./tokens.mjs";

/**
 * @typedef {{ contract: string, block: number, event: number, transaction: string, time: number }} Place
 * @typedef {Place & { kind: "transfer", is_received: boolean, other: string, amount: string }} Transfer The amount of a
 *   private payment is a ciphertext that starts with `0x`.
 * @typedef {Place & { kind: "liquidation", repaid: string, taken: string, left: string | null }} Liquidation
 * @typedef {Transfer | Liquidation} ContractEvent
 *
 * @typedef {object} EventRange All events in the blocks after `from` and up to `to`, newest first.
 * @property {ContractEvent[]} rows
 * @property {number} from
 * @property {number} to
 * @property {string | null} after_hash
 * @property {string | null} to_hash
 * @property {boolean} is_pruned Whether the node lacks the blocks up to `from`.
 */

/**
 * @param {string} account
 * @param {{ after?: number, up_to: number }} blocks
 * @returns {Promise<EventRange | undefined>} Nothing if the operator names no contract.
 */
async function read(account, blocks) {
  const tokens = (await readOfferedTokens()).map((token) => token.address);
  const contracts = [...tokens, settings.pool, settings.market].filter(Boolean);
  return contracts.length > 0 ? fetchJson("wallet/movements", { account, contracts, ...blocks }) : undefined;
}

/**
 * Extends `known` up to a block.
 * @param {string} account
 * @param {EventRange | undefined} known
 * @param {number} block
 */
export async function withNewerEvents(account, known, block) {
  const newer = await read(account, { after: known?.to, up_to: block });
  if (!known?.to || !newer) return newer;
  // The answer does not continue the known events if many are new, or if there was a reorg.
  const isContiguous = newer.from === known.to && newer.after_hash === known.to_hash;
  if (!isContiguous) return read(account, { up_to: block });
  return { ...newer, rows: [...newer.rows, ...known.rows], from: known.from, is_pruned: known.is_pruned };
}

/**
 * @param {string} account
 * @param {EventRange} known
 * @returns {Promise<EventRange>}
 */
export async function withOlderEvents(account, known) {
  const { rows, from, is_pruned } = (await read(account, { up_to: known.from })) ?? { ...known, rows: [] };
  return { ...known, rows: [...known.rows, ...rows], from, is_pruned };
}
