// The latest movements of a stablecoin, public or private.

import { date, h, icon, notice, sentence, short, when } from "./dom.mjs";
import { ask, settings } from "./server.mjs";
import { exactly } from "./tokens.mjs";

/** @typedef {{ is_received: boolean, other: string, amount: bigint, time: number }} Movement */

const UPDATE_MS = 4000;
const DAY_S = 24 * 3600;

/**
 * @param {string} account
 * @param {string} contract
 * @param {(encrypted: string, isReceived: boolean) => bigint} decrypt
 * @returns {Promise<Movement[]>}
 */
export async function readMovements(account, contract, decrypt = BigInt) {
  /** @type {(Omit<Movement, "amount"> & { amount: string })[]} */
  const all = await ask("wallet/movements", { account, contract });
  return all
    .map((it) => ({ ...it, amount: it.amount.startsWith("0x") ? decrypt(it.amount, it.is_received) : BigInt(it.amount) }))
    .filter((it) => it.amount > 0n);
}

/**
 * @param {import("./tokens.mjs").Token} token
 * @param {Movement[]} movements
 * @param {string} pool What the rows call the pool.
 */
export function rows(token, movements, pool) {
  const lines = movements.map(({ is_received, other, amount, time }) => {
    const name = other.toLowerCase() === settings.pool ? pool : BigInt(other) === 0n ? "the issuer" : short(other);
    const [kind, word, sign] = is_received ? [" good", "From", "+"] : ["", "To", "−"];
    return h(
      "div",
      "row",
      h("span", `mark${kind}`, icon(is_received ? "request" : "pay")),
      h("span", { class: "what", title: other }, `${word} ${name}`, h("small", "", when(time))),
      h("span", `sum${kind}`, sign + exactly(token, amount)),
    );
  });
  return [h("h2", "", "Latest movements"), ...lines, lines.length === 0 && h("p", "soft", "Nothing has moved yet.")];
}

/** @type {(movements: Movement[], payment: { account: string, value: bigint }) => import("./dom.mjs").Child} */
export function repetition(movements, { account, value }) {
  const equal = movements.find((it) => !it.is_received && BigInt(it.other) === BigInt(account) && it.amount === value);
  const isRecent = equal && Date.now() / 1000 - equal.time < DAY_S;
  return isRecent && notice("warn", `You paid the same amount to this account on ${date(equal.time)}.`);
}

/**
 * Repeats `update` while `root` is in the page. Returns the place of its errors.
 * @param {HTMLElement} root
 * @param {() => Promise<void>} update
 */
export function keepUpdating(root, update) {
  const problem = h("p", { class: "problem", role: "alert" });
  const repeat = async () => {
    if (!document.hidden) problem.textContent = await update().then(() => "", sentence);
    setTimeout(() => root.isConnected && repeat(), UPDATE_MS);
  };
  repeat();
  return problem;
}
