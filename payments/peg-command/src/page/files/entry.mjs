// The details of one history entry: its progress, its amounts, and buttons to cancel or refund it.

import { UNKNOWN_STAGE, activityItems, formatExactCash, formatExactSat, formatSigned } from "./activity.mjs";
import { fromSat, sat } from "./amounts.mjs";
import {
  card,
  copyable,
  date,
  factList,
  form,
  h,
  heading,
  icon,
  notice,
  secondaryButton,
  setChildren,
  stepper,
  toSentence,
} from "./dom.mjs";
import { review } from "./review.mjs";
import { encode, settings } from "./server.mjs";
import { LOCKED, REFUNDED, live } from "./state.mjs";
import { formatToken } from "./tokens.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./state.mjs").Entry} Entry
 * @typedef {{ title: string, parts: import("./dom.mjs").Child[], rows: Parameters<typeof factList> }} Progress
 */

/** After this time without a block, the page says what the user can do. */
const SLOW_WARNING_MS = 30_000;

/** @type {import("./state.mjs").View} */
export function entry(root, session, query) {
  const [link, start] = [`#entry?${query}`, Date.now()];
  const render = () => {
    const item = activityItems(session).find((it) => it.link === link);
    if (item?.entry) return details(root, session, item.entry, item);
    if (item?.event) return eventDetails(session, item.event, item);
    const isPending = session.newest && query.has("nonce") && Number(query.get("nonce")) >= session.newest.nonce;
    if (!isPending)
      return [h("p", "soft centre", session.newest ? "This item is not among your latest activity." : "Loading…")];
    const advice = [
      "This takes longer than usual. The transaction stays valid, so do not pay again. Your wallet can raise its fee. ",
      "If the sequencer ignores a withdrawal, you can publish it on Bitcoin with ",
      h("code", "", "warpline peg force"),
      ".",
    ];
    return [
      statusIcon("clock", "waiting"),
      h("h2", "centre", "Waiting for a block"),
      Date.now() - start > SLOW_WARNING_MS && notice("warn", ...advice),
    ];
  };
  setChildren(
    root,
    heading("Details"),
    card(live(render, { "aria-live": "polite" }), h("a", { class: "button", href: "#home" }, "Done")),
  );
}

/** @type {(name: import("./dom.mjs").Icon, kind: string) => HTMLElement} */
const statusIcon = (name, kind) => h("span", `mark large ${kind}`, icon(name));

/**
 * @param {HTMLElement} root
 * @param {Session} session
 * @param {Entry} entry
 * @param {import("./activity.mjs").Item} item
 */
function details(root, session, entry, { title, change, cash, stage, label }) {
  const isPayment = entry.transaction?.input === "0x" && !entry.has_failed;
  const headline = isPayment ? (entry.kind === "sent" ? "Paid" : "Received") : title.replace(/^To /, "Paid to ");
  const fallback = { title: headline, parts: [], rows: [] };
  /** @type {Progress} */
  const progress = entry.has_failed
    ? fallback
    : (withdrawal(root, session, entry) ?? lightning(root, session, entry, label.value) ?? fallback);
  const deposit = entry.kind === "deposit" && session.deposits.find((it) => fromSat(it.credit_sat ?? 0) === change);
  return [
    stage?.startsWith("Waits") || stage === UNKNOWN_STAGE
      ? statusIcon("clock", "waiting")
      : stage || entry.has_failed
        ? statusIcon("cross", "")
        : statusIcon("check", "good"),
    h("h2", "centre", progress.title),
    change !== 0n && h("p", "figure centre", formatSigned(change)),
    ...cashFigures(cash),
    ...progress.parts,
    factList(
      label.name && ["To", label.name],
      label.text && ["For", label.text],
      ...progress.rows,
      deposit && ["Paid on Bitcoin", sat(fromSat(deposit.amount_sat))],
      deposit && ["Bitcoin fee", sat(fromSat(deposit.amount_sat) - change)],
      entry.kind === "sent" && ["Network fee", formatExactSat(BigInt(entry.fee))],
      ["Time", date(entry.time)],
      ["Block", entry.block.toLocaleString("en-US")],
    ),
    isPayment && entry.other && copyable(entry.kind === "sent" ? "To the account" : "From the account", entry.other),
    entry.transaction && copyable("Transaction on this chain", entry.transaction.hash),
  ];
}

/** @param {import("./activity.mjs").Cash[]} cash */
const cashFigures = (cash) => cash.map((change) => h("p", "figure centre", formatExactCash(change)));

/**
 * @param {Session} session
 * @param {import("./events.mjs").ContractEvent} event
 * @param {import("./activity.mjs").Item} item
 */
function eventDetails(session, event, { title, cash, label }) {
  /** @type {Parameters<typeof factList>} */
  const place = [
    ["Time", date(event.time)],
    ["Block", event.block.toLocaleString("en-US")],
  ];
  const transaction = copyable("Transaction on this chain", event.transaction);
  if (event.kind === "liquidation") {
    const { loan } = session;
    return [
      statusIcon("borrow", ""),
      h("h2", "centre", title),
      notice("warn", "Your debt was too large for its collateral. A stranger has repaid it, and has taken collateral."),
      factList(
        ["Collateral taken", sat(BigInt(event.taken))],
        loan && ["Debt repaid", formatToken(loan, BigInt(event.repaid))],
        ["Collateral left", event.left ? sat(BigInt(event.left)) : "unknown"],
        ...place,
      ),
      transaction,
      h("a", { class: "button primary", href: "#borrow" }, "See your loan today"),
    ];
  }
  // Without the entries of its block, the account may have sent the transaction itself.
  const isSponsored = !event.is_received && event.block > (session.oldest?.block ?? Infinity);
  return [
    statusIcon("check", "good"),
    h("h2", "centre", title),
    ...cashFigures(cash),
    event.contract === settings.pool && h("a", { class: "button", href: "#private" }, "See the private amount"),
    factList(label.text && ["For", label.text], isSponsored && ["Network fee", "paid by somebody else"], ...place),
    copyable(event.is_received ? "From the account" : "To the account", event.other),
    transaction,
  ];
}

/**
 * @param {HTMLElement} root
 * @param {Session} session
 * @param {Entry} entry
 * @returns {Progress | undefined}
 */
function withdrawal(root, session, { withdrawal, change }) {
  if (!withdrawal) return undefined;
  const { id, address, max_fee_sat } = withdrawal;
  const { state, message, transaction, received_sat, needed_sat } = session.requests.get(id) ?? {};
  const amount = -BigInt(change);
  if (!state) {
    const unknown = notice("warn", "The operator has not said how far this withdrawal is. The page keeps asking.");
    return { title: "Withdrawal", parts: [unknown, copyable("Bitcoin address", address)], rows: [] };
  }
  if (state === "cancelled")
    return { title: "Withdrawal cancelled", parts: [notice("info", "The coins are in your account again.")], rows: [] };
  const cancel = () =>
    review(root, session, {
      title: "Cancel the withdrawal",
      amount: sat(amount),
      action: "Cancel it",
      facts: [["Returns to your balance", sat(amount)]],
      steps: [{ name: "Cancel", to: settings.peg, data: encode("cancel(uint256)", id) }],
    });
  const names = ["You have asked for it", "The operators accept it", "A bitcoin block has the payment"];
  // The operator's own message about a fee names an option of the command line.
  const detail = needed_sat
    ? `A withdrawal needs a fee of ${sat(fromSat(needed_sat))} now. Wait for lower fees or for other ` +
      "withdrawals that share the fee, or cancel the request and ask again."
    : message && toSentence(message);
  return {
    title: state === "paid" ? "Withdrawn" : "Withdrawal under way",
    parts: [
      stepper(names, state === "paid" ? 3 : state === "accepted" ? 2 : 1, detail),
      state === "open" && secondaryButton("Cancel the withdrawal", cancel),
      copyable("Bitcoin address", address),
      transaction && copyable("Bitcoin transaction", transaction),
    ],
    rows: [
      received_sat
        ? ["Arrived on Bitcoin", sat(fromSat(received_sat))]
        : ["Arrives on Bitcoin", `at least ${sat(amount - fromSat(max_fee_sat))}`],
      ["Bitcoin fee", received_sat ? sat(amount - fromSat(received_sat)) : `at most ${sat(fromSat(max_fee_sat))}`],
      ["Request", String(id)],
    ],
  };
}

/**
 * @param {HTMLElement} root
 * @param {Session} session
 * @param {Entry} entry
 * @param {string} [value] The amount of the invoice in wei, if this browser has paid it.
 * @returns {Progress | undefined}
 */
function lightning(root, session, { swap }, value) {
  if (!swap) return undefined;
  const state = session.swaps.get(swap.id)?.state ?? LOCKED;
  if (state === REFUNDED) {
    return {
      title: "The payment has failed",
      parts: [notice("info", "The invoice is not paid, and the coins are in your account again.")],
      rows: [],
    };
  }
  /** @type {Progress["rows"]} */
  const rows = value
    ? [
        ["Invoice", sat(BigInt(value))],
        ["Hub fee", sat(BigInt(swap.terms.amount) - BigInt(value))],
      ]
    : [];
  if (state > REFUNDED) {
    return {
      title: "Paid by Lightning",
      parts: [copyable("Proof of payment (preimage)", state.toString(16).padStart(64, "0"))],
      rows,
    };
  }
  const deadline = BigInt(swap.terms.deadline);
  const detail = `If it fails, the hub returns your coins. If the hub does nothing, take them back here after ${date(deadline)}. You can close this page.`;
  const part =
    session.time >= deadline
      ? refund(root, session, swap)
      : stepper(["Your coins are locked", "The hub pays the invoice"], 1, detail);
  return { title: "Lightning payment under way", parts: [part], rows };
}

/**
 * @param {HTMLElement} root
 * @param {Session} session
 * @param {import("./state.mjs").Swap} swap
 */
function refund(root, session, swap) {
  const amount = sat(BigInt(swap.terms.amount));
  const plan = {
    title: "Take the coins back",
    amount,
    action: "Take them back",
    steps: [{ name: "Refund", to: settings.swap, data: swap.refund }],
  };
  const action = form("Take the coins back", () =>
    review(root, session, { ...plan, facts: [["Returns to your balance", amount]] }),
  );
  return notice(
    "warn",
    h("p", "", `The hub has not finished a Lightning payment in time. Its ${amount} are yours.`),
    action,
  );
}

/**
 * An offer to take the coins back, for each swap whose deadline has passed.
 * @param {HTMLElement} root
 * @param {Session} session
 */
export function refundOffers(root, session) {
  const expired = [...session.swaps.values()].filter(
    (it) => it.state === LOCKED && session.time >= BigInt(it.swap.terms.deadline),
  );
  return expired.map((it) => refund(root, session, it.swap));
}
