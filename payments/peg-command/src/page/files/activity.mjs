// Turns the changes of a balance into words: what has happened, and whether it is over.

import { decimal, fee, sat } from "./amounts.mjs";
import { h, icon, short, when } from "./dom.mjs";
import { SELECTORS, settings, words } from "./server.mjs";
import { LOCKED, REFUNDED } from "./state.mjs";
import { recall } from "./storage.mjs";
import { address, money } from "./tokens.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./state.mjs").Entry} Entry
 *
 * @typedef {object} Item An entry as people read it.
 * @property {Entry} entry
 * @property {string} link The view with its details.
 * @property {import("./dom.mjs").Icon} icon
 * @property {string} title
 * @property {bigint} change In wei, without the network fee.
 * @property {string} [cash] Its amount in a stablecoin.
 * @property {string} [stage] Its state, unless it has simply succeeded.
 * @property {NonNullable<import("./review.mjs").Plan["label"]>} label
 */

/** The calls of the page: contract, function, icon, title, and whether the contract pays coins back. */
const CALLS = /** @type {const} */ ([
  [settings.peg, "cancel(uint256)", "back", "Withdrawal cancelled", true],
  [settings.swap, "refund((bytes32,address,address,uint256,uint256,uint256),bytes)", "back", "Coins taken back", true],
  [settings.market, "addCollateral()", "borrow", "Collateral added", false],
  [settings.market, "removeCollateral(uint128)", "borrow", "Collateral back", true],
  [settings.market, "borrow(uint128)", "borrow", "Borrowed", false],
  [settings.market, "repay(uint128)", "borrow", "Repaid", false],
  [settings.pool, "register(bytes32[3])", "private", "Private balance set up", false],
  [settings.pool, "deposit(uint48)", "private", "Made private", false],
  [settings.pool, "collect()", "private", "Private payments collected", false],
  [settings.pool, "pay(address,bytes32,bytes32[2],bytes)", "private", "Private payment", false],
  [settings.pool, "withdraw(uint48,bytes32[2],bytes)", "private", "Made public", false],
]);
/** @type {Record<string, string | undefined>} */
const REQUEST_STAGES = { open: "Waits for the operators", accepted: "Waits for Bitcoin", cancelled: "Cancelled" };

/** @param {Entry} entry */
const knownCall = ({ kind, transaction }) =>
  CALLS.find(
    ([to, name]) =>
      kind === "sent" && to?.toLowerCase() === transaction?.to && transaction?.input.startsWith(SELECTORS[name]),
  );

/**
 * @param {Session} session
 * @param {Entry} entry
 * @param {Item["label"]} label
 * @returns {Pick<Item, "icon" | "title" | "stage" | "cash">}
 */
function describe(session, entry, label) {
  const [call, other] = [knownCall(entry), short(entry.other ?? "")];
  if (entry.has_failed) return { icon: "cross", title: "Failed transaction" };
  if (entry.kind === "deposit") return { icon: "deposit", title: "Deposit" };
  if (entry.kind === "received") return { icon: "request", title: `From ${other}` };
  if (entry.kind === "other")
    return { icon: "back", title: BigInt(entry.change) > 0n ? "From a contract" : "To a contract" };
  const { to, input = "" } = entry.transaction ?? {};
  const [[first, second], token] = [words(input.slice(10)), session.tokens.find((it) => it.address === to)];
  if (token && input.startsWith(SELECTORS["transfer(address,uint256)"]))
    return { icon: "pay", title: `To ${label.name ?? short(address(first))}`, cash: money(token, -second) };
  const loan = call?.[1] === "borrow(uint128)" ? session.loan : undefined;
  if (call) return { icon: call[2], title: call[3], cash: loan && `+${money(loan, first)}` };
  if (entry.withdrawal) {
    return {
      icon: "withdraw",
      title: "Withdrawal",
      stage: REQUEST_STAGES[session.requests.get(entry.withdrawal.id)?.state ?? ""],
    };
  }
  if (entry.swap) {
    const state = session.swaps.get(entry.swap.id)?.state ?? LOCKED;
    const stage = state <= LOCKED ? "Waits for the hub" : state === REFUNDED ? "Failed, coins returned" : undefined;
    return { icon: "lightning", title: label.name ? `To ${label.name}` : "Lightning payment", stage };
  }
  if (entry.transaction?.input.startsWith(SELECTORS["approve(address,uint256)"]))
    return { icon: "check", title: "Token allowance" };
  if (entry.transaction?.input !== "0x") return { icon: "pay", title: "Call of a contract" };
  return { icon: "pay", title: `To ${label.name ?? other}` };
}

/**
 * The account's activity, newest first.
 * @param {Session} session
 * @returns {Item[]}
 */
export function items(session) {
  const { entries } = session;
  /** A call and the coins that it brings back are one item. @type {(entry: Entry) => Entry[]} */
  const pair = ({ block }) => {
    const found = entries.filter(
      (it) => it.block === block && (it.kind === "other" || (knownCall(it)?.[4] && !it.has_failed)),
    );
    return found.length === 2 && found[0].kind === "other" ? found : [];
  };
  return entries.flatMap((entry, index) => {
    const [returned, call] = pair(entry);
    if (entry === returned) return [];
    const label = recall(`label ${entry.transaction?.hash}`) ?? {};
    const position = index - entries.findIndex((it) => it.block === entry.block);
    const query =
      entry.kind === "sent" ? `nonce=${Number(entry.transaction?.nonce)}` : `block=${entry.block}&item=${position}`;
    const change = BigInt(entry.change) + (entry === call ? BigInt(returned.change) : 0n);
    return [{ entry, link: `#entry?${query}`, change, label, ...describe(session, entry, label) }];
  });
}

/** @param {bigint} change */
export const signed = (change) => (change > 0n ? "+" : "") + sat(change);
/** All decimals of an amount in wei. @param {bigint} wei */
export const exact = (wei) => `${decimal(wei, 10, 0, 10)}\u00a0sat`;

/**
 * A line of the activity.
 * @param {Pick<Item, "link" | "icon" | "title"> & Partial<Item>} item
 */
export function row({ link, icon: name, title, stage, change = 0n, cash, entry }) {
  const isWaiting = stage?.startsWith("Waits");
  const paid = BigInt(entry?.fee ?? 0);
  return h(
    "a",
    { class: "row", href: link },
    h("span", isWaiting ? "mark waiting" : change > 0n ? "mark good" : "mark", icon(name)),
    h("span", "what", title, h("small", isWaiting ? "waiting" : "", stage ?? (entry && when(entry.time)))),
    h(
      "span",
      change > 0n && !isWaiting ? "sum good" : "sum",
      change !== 0n ? signed(change) : cash,
      paid > 0n && h("small", "", `fee ${fee(paid)}`),
    ),
  );
}
