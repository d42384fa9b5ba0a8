// Turns the changes of a balance and the contracts' events into the rows of the history, each with a title and a status.

import { fee, formatDecimal, sat } from "./amounts.mjs";
import { abbreviate, h, icon, timeOrDate } from "./dom.mjs";
import { partyName } from "./movements.mjs";
import { SELECTORS, settings, words } from "./server.mjs";
import { LOCKED, REFUNDED } from "./state.mjs";
import { loadLocal } from "./storage.mjs";
import { address, formatToken, formatTokenExact } from "./tokens.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./state.mjs").Entry} Entry
 *
 * @typedef {import("./events.mjs").ContractEvent} ContractEvent
 * @typedef {{ token: import("./tokens.mjs").Token, amount: bigint }} Cash A change of the balance in a stablecoin.
 *
 * @typedef {object} Item A history entry or an event, prepared for display.
 * @property {Entry} [entry]
 * @property {ContractEvent} [event] It is in no transaction of the account.
 * @property {number} block
 * @property {number} time
 * @property {string} link The view with its details.
 * @property {import("./dom.mjs").Icon} icon
 * @property {string} title
 * @property {bigint} change In wei, without the network fee.
 * @property {Cash[]} cash
 * @property {string} [figure] What its row shows in place of a change.
 * @property {string} [stage] Its state, unless it has simply succeeded.
 * @property {NonNullable<import("./review.mjs").Plan["label"]>} label
 */

/**
 * The contract calls that this page sends.
 * @type {{ to: string | null, name: import("./server.mjs").Signature, icon: Item["icon"], title: string,
 *   returnsCoins?: boolean }[]}
 */
const CALLS = [
  { to: settings.peg, name: "cancel(uint256)", icon: "back", title: "Withdrawal cancelled", returnsCoins: true },
  {
    to: settings.swap,
    name: "refund((bytes32,address,address,uint256,uint256,uint256),bytes)",
    icon: "back",
    title: "Coins taken back",
    returnsCoins: true,
  },
  { to: settings.market, name: "addCollateral()", icon: "borrow", title: "Collateral added" },
  {
    to: settings.market,
    name: "removeCollateral(uint128)",
    icon: "borrow",
    title: "Collateral back",
    returnsCoins: true,
  },
  { to: settings.market, name: "borrow(uint128)", icon: "borrow", title: "Borrowed" },
  { to: settings.market, name: "repay(uint128)", icon: "borrow", title: "Repaid" },
  { to: settings.pool, name: "register(bytes32[3])", icon: "private", title: "Private balance set up" },
  { to: settings.pool, name: "deposit(uint48)", icon: "private", title: "Made private" },
  { to: settings.pool, name: "beginKeyChange()", icon: "private", title: "Change of the view key started" },
  { to: settings.pool, name: "replaceKey(bytes32[3],bytes32,bytes32,bytes)", icon: "private", title: "View key replaced" },
  { to: settings.pool, name: "collect()", icon: "private", title: "Private payments collected" },
  { to: settings.pool, name: "pay(address,bytes32,bytes32[2],bytes)", icon: "private", title: "Private payment" },
  { to: settings.pool, name: "withdraw(uint48,bytes32[2],bytes)", icon: "private", title: "Made public" },
];
/** @type {Record<string, string | undefined>} */
const REQUEST_STAGES = { open: "Waits for the operators", accepted: "Waits for Bitcoin", cancelled: "Cancelled" };
/** The stage of an item whose state the page could not load. */
export const UNKNOWN_STAGE = "State unknown";

/** @param {Entry} entry */
const knownCall = ({ kind, transaction }) =>
  CALLS.find(
    ({ to, name }) =>
      kind === "sent" && to?.toLowerCase() === transaction?.to && transaction?.input.startsWith(SELECTORS[name]),
  );

/**
 * @param {Session} session
 * @param {Entry} entry
 * @param {Item["label"]} label
 * @param {ContractEvent[]} events Those of its transaction.
 * @returns {Pick<Item, "icon" | "title" | "stage">}
 */
function describe(session, entry, label, events) {
  const [call, other] = [knownCall(entry), abbreviate(entry.other ?? "")];
  if (entry.has_failed) return { icon: "cross", title: "Failed transaction" };
  if (entry.kind === "deposit") return { icon: "deposit", title: "Deposit" };
  if (entry.kind === "received") return { icon: "request", title: `From ${other}` };
  if (entry.kind === "other")
    return { icon: "back", title: BigInt(entry.change) > 0n ? "From a contract" : "To a contract" };
  const { to, input = "" } = entry.transaction ?? {};
  const isToken = session.tokens.some((token) => token.address === to);
  if (isToken && input.startsWith(SELECTORS["transfer(address,uint256)"])) {
    const receiver = events.find((event) => event.kind === "transfer")?.other ?? address(words(input.slice(10))[0]);
    return { icon: "pay", title: `To ${label.name ?? abbreviate(receiver)}` };
  }
  if (call) return { icon: call.icon, title: call.title };
  if (entry.withdrawal) {
    const state = session.requests.get(entry.withdrawal.id)?.state ?? "";
    const stage = state === "paid" ? undefined : (REQUEST_STAGES[state] ?? UNKNOWN_STAGE);
    return { icon: "withdraw", title: "Withdrawal", stage };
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
export function activityItems(session) {
  const sent = session.entries.filter((entry) => entry.kind === "sent");
  const ownHashes = new Set(sent.map((entry) => entry.transaction?.hash));
  /** @param {ContractEvent} event */
  const isOwn = (event) => event.kind === "transfer" && ownHashes.has(event.transaction);
  const events = session.events?.rows ?? [];
  const ownEvents = Map.groupBy(events.filter(isOwn), (event) => event.transaction);
  const others = events.filter((event) => !isOwn(event)).flatMap((event) => eventItems(session, event));
  const items = [...entryItems(session, ownEvents), ...others];
  return items.filter((item) => item.block > session.horizon).sort((a, b) => b.block - a.block);
}

/**
 * What `events` change in the public balance of each stablecoin.
 * @param {Session} session
 * @param {ContractEvent[]} events
 * @returns {Cash[]}
 */
function cashOf({ tokens }, events) {
  const changes = tokens.map((token) => {
    let amount = 0n;
    for (const event of events) {
      if (event.kind !== "transfer" || event.contract !== token.address) continue;
      amount += event.is_received ? BigInt(event.amount) : -BigInt(event.amount);
    }
    return { token, amount };
  });
  return changes.filter(({ amount }) => amount !== 0n);
}

/**
 * The item of an event that somebody else has caused or paid for.
 * @param {Session} session
 * @param {ContractEvent} event
 * @returns {Item[]}
 */
function eventItems(session, event) {
  const { block, time } = event;
  const link = `#entry?block=${block}&event=${event.event}`;
  const label = loadLocal(`label ${event.transaction}`) ?? {};
  const item = { event, block, time, link, label, change: 0n, cash: cashOf(session, [event]) };
  if (event.kind === "liquidation")
    return [{ ...item, icon: "borrow", title: "Loan liquidated", figure: `${sat(BigInt(event.taken))} taken` }];
  const { is_received, other, contract } = event;
  const isWithPool = other.toLowerCase() === settings.pool;
  // The token's own event tells of a deposit into the pool, and of a withdrawal.
  if (isWithPool && contract === settings.pool) return [];
  if (isWithPool) return [{ ...item, icon: "private", title: is_received ? "Made public" : "Made private" }];
  const title = is_received ? `From ${partyName(other)}` : `To ${label.name ?? partyName(other)}`;
  if (contract === settings.pool) return [{ ...item, icon: "private", title, figure: "Private" }];
  return [{ ...item, icon: is_received ? "request" : "pay", title }];
}

/**
 * @param {Session} session
 * @param {Map<string | undefined, ContractEvent[]>} ownEvents The events of each transaction that the account has sent.
 * @returns {Item[]}
 */
function entryItems(session, ownEvents) {
  const { entries } = session;
  /** A call and the coins that it brings back are one item. @type {(entry: Entry) => Entry[]} */
  const callWithRefund = ({ block }) => {
    const found = entries.filter(
      (it) => it.block === block && (it.kind === "other" || (knownCall(it)?.returnsCoins && !it.has_failed)),
    );
    return found.length === 2 && found[0].kind === "other" ? found : [];
  };
  return entries.flatMap((entry, index) => {
    const [returned, call] = callWithRefund(entry);
    if (entry === returned) return [];
    const label = loadLocal(`label ${entry.transaction?.hash}`) ?? {};
    const position = index - entries.findIndex((it) => it.block === entry.block);
    const query =
      entry.kind === "sent" ? `nonce=${Number(entry.transaction?.nonce)}` : `block=${entry.block}&item=${position}`;
    const change = BigInt(entry.change) + (entry === call ? BigInt(returned.change) : 0n);
    const { block, time } = entry;
    const events = ownEvents.get(entry.transaction?.hash) ?? [];
    const item = { entry, block, time, link: `#entry?${query}`, change, cash: cashOf(session, events), label };
    return [{ ...item, ...describe(session, entry, label, events) }];
  });
}

/** @param {bigint} change */
export const formatSigned = (change) => (change > 0n ? "+" : "") + sat(change);
/** @param {Cash} cash */
export const formatExactCash = ({ token, amount }) => (amount > 0n ? "+" : "") + formatTokenExact(token, amount);

/** Shows cents, unless the amount is smaller. @param {Cash} cash */
function formatCash({ token, amount }) {
  const cent = 10n ** BigInt(token.unit.scale - token.unit.decimals);
  if (amount / cent === 0n) return formatExactCash({ token, amount });
  return (amount > 0n ? "+" : "") + formatToken(token, amount);
}

/** All decimals of an amount in wei. @param {bigint} wei */
export const formatExactSat = (wei) => `${formatDecimal(wei, 10, 0, 10)}\u00a0sat`;

/**
 * A line of the activity.
 * @param {Pick<Item, "link" | "icon" | "title"> & Partial<Item>} item
 */
export function activityRow({ link, icon: name, title, stage, change = 0n, cash = [], figure, time, entry }) {
  const isWaiting = stage?.startsWith("Waits");
  const networkFee = BigInt(entry?.fee ?? 0);
  const [first, ...further] = [change !== 0n && formatSigned(change), ...cash.map(formatCash), figure].filter(Boolean);
  const isIncome = !stage && (change || cash[0]?.amount || 0n) > 0n;
  return h(
    "a",
    { class: "row", href: link },
    h("span", isWaiting ? "mark waiting" : isIncome ? "mark good" : "mark", icon(name)),
    h("span", "what", title, h("small", isWaiting ? "waiting" : "", stage ?? (time ? timeOrDate(time) : ""))),
    h(
      "span",
      isIncome ? "sum good" : "sum",
      first,
      ...further.map((text) => h("small", "", text)),
      networkFee > 0n && h("small", "", `fee ${fee(networkFee)}`),
    ),
  );
}
