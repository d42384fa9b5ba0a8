// The proof of reserves, the last block that is anchored on Bitcoin, and the parties that the user trusts.

import { formatDecimal, fromSat, sat } from "./amounts.mjs";
import { card, copyable, factList, h, heading, notice, pluralize, progressBar, setChildren } from "./dom.mjs";
import { hasFinality, settings } from "./server.mjs";
import { live, state } from "./state.mjs";

/** @typedef {import("./state.mjs").Status} Status */

/** @param {HTMLElement} root */
export function reserves(root) {
  /** @type {(render: (status: Status) => import("./dom.mjs").Child[]) => HTMLElement} */
  const withStatus = (render) => live(() => (state.status ? render(state.status) : [h("p", "soft", "Loading…")]));
  const description = h("a", { href: "wallet/peg.toml", download: "peg.toml" }, "peg.toml");
  const audit = "warpline peg audit peg.toml --bitcoin URL --rpc URL";
  setChildren(
    root,
    heading("Reserves and trust", "Each coin of this chain is a claim on bitcoin in a shared treasury."),
    card(
      h("h2", "", "Reserves"),
      withStatus((it) => [...reserveSummary(it), copyable("The treasury's output on Bitcoin", it.treasury.outpoint)]),
    ),
    live(() => [operatorReport(state.status)]),
    card(h("h2", "", "Last anchor"), withStatus(anchor)),
    card(h("h2", "", "Whom you trust"), withStatus(trustedParties)),
    h("details", "card", h("summary", "", "The operators' public keys"), withStatus(keys)),
    h(
      "details",
      "card",
      h("summary", "", "Check it yourself"),
      h(
        "p",
        "",
        "These figures are one operator's word. With ",
        description,
        ", your own bitcoin node and a node of the chain, this command checks them.",
      ),
      copyable("Proof of reserves", audit),
    ),
  );
}

/**
 * Compares the treasury, the operators' multisig UTXO, with the liabilities.
 * @param {Status} status
 */
export function reserveSummary({ treasury, owed }) {
  const held = fromSat(treasury.value);
  if (owed === null)
    return [
      notice("warn", "The operator cannot tell the liabilities at the moment."),
      factList(["In the treasury", sat(held)]),
    ];
  const [liabilities, isCovered] = [fromSat(owed), treasury.value >= owed];
  const share = liabilities > 0n ? `${formatDecimal((held * 1000n) / liabilities, 1, 1, 1)} %` : "all";
  return [
    h("p", isCovered ? "verdict good" : "verdict bad", isCovered ? "Fully backed" : "Not fully backed"),
    progressBar(
      isCovered ? (owed / treasury.value) * 100 : 100,
      isCovered ? "cover" : "bad",
      `The treasury covers ${share} of the liabilities`,
    ),
    factList(
      ["In the treasury", sat(held)],
      ["Owed to users", sat(liabilities)],
      [isCovered ? "Surplus" : "Missing", sat(isCovered ? held - liabilities : liabilities - held)],
    ),
  ];
}

/** The operator's own words about a pause. They name its options, so other views leave them out. @param {Status} [status] */
function operatorReport(status) {
  const reasons = [status?.not_signing, status?.stalled].filter(Boolean);
  return (
    reasons.length > 0 &&
    card(
      h("h2", "", "The operator has a problem"),
      h("p", "", "You cannot mend it. If it lasts, send this text to the operator."),
      copyable("Technical details", reasons.join("; ")),
    )
  );
}

/** @param {Status} status */
function anchor({ last_anchor, last_sweep, bitcoin_block, chain_block }) {
  const explanation = h(
    "p",
    "soft",
    "Each movement of the treasury names a block of this chain on Bitcoin. ",
    hasFinality
      ? "A payment does not wait for that: it is final when the operators have signed its block."
      : "The sequencer cannot undo payments up to that block.",
  );
  if (!last_anchor) return [explanation, h("p", "", "No block is anchored yet.")];
  return [
    explanation,
    factList(
      ["Anchored block", last_anchor.block.toLocaleString("en-US")],
      chain_block !== null && ["Newest block", chain_block.toLocaleString("en-US")],
      [
        "In bitcoin block",
        h(
          "span",
          "",
          last_sweep.toLocaleString("en-US"),
          h("small", "", pluralize(bitcoin_block - last_sweep + 1, "confirmation")),
        ),
      ],
    ),
    copyable("Hash of the anchored block", last_anchor.hash),
  ];
}

/** @param {Status} status */
function trustedParties({ operators: { threshold, keys }, handovers }) {
  const { emergency } = settings;
  const changes = handovers > 0 ? ` The operators have changed ${pluralize(handovers, "time")}.` : "";
  const quorum = Math.max(threshold, Math.floor(keys.length / 2) + 1);
  const finality = hasFinality
    ? ` A payment is final when its block has ${pluralize(quorum, "signature")} of theirs.`
    : "";
  const all = [
    [
      `${threshold} of ${pluralize(keys.length, "operator")}`,
      `Together they can take all bitcoin. If ${keys.length - threshold + 1} of them stop, withdrawals stop. You cannot withdraw without them.${finality}${changes}`,
    ],
    [
      `The operator at ${location.host}`,
      "It serves this page, so it could show you false figures, or a false address to pay. It never sees your wallet's key. Read each amount and account in your wallet before you confirm.",
    ],
    [
      "The sequencer",
      hasFinality
        ? `It cannot take the coins in your account. It can delay your transactions. To undo a final payment, it needs the help of ${pluralize(2 * quorum - keys.length, "operator")}.`
        : "It cannot take the coins in your account. It can delay your transactions, and undo payments after the last anchor.",
    ],
    [
      `${emergency.threshold} of ${pluralize(emergency.keys.length, "emergency key")}`,
      `They can spend the treasury if it has not moved for 90 days, to pay users out. A payout lists the balances at the last ${hasFinality ? "final block" : "anchor"}.`,
    ],
    settings.has_hub && [
      "The Lightning hub",
      "It gets your coins only for a paid invoice. It can keep one payment locked for ten days.",
    ],
    settings.market && [
      "The price reporters, if you borrow",
      "With a false price, a majority of them can take your collateral.",
    ],
  ];
  return [h("dl", "parties", ...all.map((it) => it && h("div", "", h("dt", "", it[0]), h("dd", "", it[1]))))];
}

/** @param {Status} status */
function keys({ operators, operator }) {
  return operators.keys.map((key, index) =>
    copyable(`Operator ${index + 1}${key === operator ? ", who serves this page" : ""}`, key),
  );
}
