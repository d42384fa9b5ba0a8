// The latest transfers of a stablecoin, for the private view and for the warning of a repeated payment.

import { abbreviate, date, h, icon, notice, timeOrDate, toSentence } from "./dom.mjs";
import { fetchJson, settings } from "./server.mjs";
import { formatTokenExact } from "./tokens.mjs";

/** @typedef {{ is_received: boolean, other: string, amount: bigint, time: number }} Movement */

const POLL_INTERVAL_MS = 4000;
const DAY_S = 24 * 3600;

/**
 * @param {string} account
 * @param {string} contract
 * @param {(encrypted: string, isReceived: boolean) => bigint} decrypt
 * @returns {Promise<Movement[]>}
 */
export async function readMovements(account, contract, decrypt = BigInt) {
  /** @type {{ rows: import("./events.mjs").Transfer[] }} */
  const { rows } = await fetchJson("wallet/movements", { account, contracts: [contract] });
  return rows
    .map((it) => ({
      ...it,
      amount: it.amount.startsWith("0x") ? decrypt(it.amount, it.is_received) : BigInt(it.amount),
    }))
    .filter((it) => it.amount > 0n);
}

/** The other side of a transfer. @param {string} account */
export const partyName = (account) => (BigInt(account) === 0n ? "the issuer" : abbreviate(account));

/**
 * @param {import("./tokens.mjs").Token} token
 * @param {Movement[]} movements
 */
export function movementRows(token, movements) {
  const lines = movements.map(({ is_received, other, amount, time }) => {
    const name = other.toLowerCase() === settings.pool ? "your public balance" : partyName(other);
    const [kind, word, sign] = is_received ? [" good", "From", "+"] : ["", "To", "−"];
    return h(
      "div",
      "row",
      h("span", `mark${kind}`, icon(is_received ? "request" : "pay")),
      h("span", { class: "what", title: other }, `${word} ${name}`, h("small", "", timeOrDate(time))),
      h("span", `sum${kind}`, sign + formatTokenExact(token, amount)),
    );
  });
  return [h("h2", "", "Latest movements"), ...lines, lines.length === 0 && h("p", "soft", "Nothing has moved yet.")];
}

/** @type {(movements: Movement[], payment: { account: string, value: bigint }) => import("./dom.mjs").Child} */
export function duplicateWarning(movements, { account, value }) {
  const duplicate = movements.find(
    (it) => !it.is_received && BigInt(it.other) === BigInt(account) && it.amount === value,
  );
  const isRecent = duplicate && Date.now() / 1000 - duplicate.time < DAY_S;
  return isRecent && notice("warn", `You paid the same amount to this account on ${date(duplicate.time)}.`);
}

/**
 * Repeats `update` while `root` is in the page. Returns the element that shows its errors.
 * @param {HTMLElement} root
 * @param {() => Promise<void>} update
 */
export function startPolling(root, update) {
  const errorText = h("p", { class: "problem", role: "alert" });
  const poll = async () => {
    if (!document.hidden) errorText.textContent = await update().then(() => "", toSentence);
    setTimeout(() => root.isConnected && poll(), POLL_INTERVAL_MS);
  };
  poll();
  return errorText;
}
