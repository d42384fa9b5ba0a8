// The balance and the activity.

import { activityItems, activityRow } from "./activity.mjs";
import { SAT, btc, formatDecimal, fromSat, sat } from "./amounts.mjs";
import { card, h, icon, notice, pluralize, secondaryButton, setChildren } from "./dom.mjs";
import { refundOffers } from "./entry.mjs";
import { loanToValue, roundDebt } from "./market.mjs";
import { reserveSummary } from "./reserves.mjs";
import { hasFinality } from "./server.mjs";
import { isStranded, live, state } from "./state.mjs";
import { formatToken } from "./tokens.mjs";

/** @type {import("./dom.mjs").Icon[]} */
const ACTIONS = ["deposit", "pay", "request", "withdraw"];

/** @type {import("./state.mjs").View} */
export function home(root, session) {
  const balance = () => [
    h(
      "p",
      "figure",
      h("span", { id: "balance" }, session.newest ? formatDecimal(session.balance, SAT.scale, 0, 0) : "…"),
      h("span", "unit", " sat"),
    ),
    h("p", "", session.newest ? btc(session.balance) : "\u00a0"),
  ];
  const actions = ACTIONS.map((name) =>
    h("a", { href: `#${name}` }, h("span", "mark", icon(name)), name.charAt(0).toUpperCase() + name.slice(1)),
  );
  setChildren(
    root,
    h(
      "section",
      "hero",
      h("h1", { tabindex: "-1" }, "Balance"),
      live(balance, { role: "status" }),
      h("div", "actions", ...actions),
    ),
    live(() => holdings(session), { class: "live holdings" }),
    h(
      "section",
      "card activity",
      h("h2", "", "Activity"),
      !hasFinality &&
        notice(
          "warn",
          "On this chain, the sequencer can undo payments until Bitcoin anchors them. That can take a week.",
        ),
      live(() => activity(root, session)),
    ),
    h(
      "section",
      "card summary",
      h("h2", "", "Reserves"),
      live(() => (state.status ? reserveSummary(state.status) : [])),
      h("a", { href: "#reserves" }, "See whom you trust"),
    ),
  );
}

/** @param {import("./state.mjs").Session} session */
function holdings({ tokens, loan }) {
  const rows = tokens.map((it) =>
    activityRow({
      link: `#money?token=${it.address}`,
      icon: "wallet",
      title: it.name,
      figure: formatToken(it, it.balance),
    }),
  );
  if (loan?.debt) {
    const stage = `Loan to value ${loanToValue(loan)} %${loan.isStale ? ", from old figures" : ""}`;
    rows.push(
      activityRow({
        link: "#borrow",
        icon: "borrow",
        title: "Your debt",
        stage,
        figure: formatToken(loan, -roundDebt(loan)),
      }),
    );
  }
  if (loan?.collateral) {
    const stage = loan.debt ? "Secures your debt" : "Free: take it back";
    rows.push(activityRow({ link: "#borrow", icon: "borrow", title: "Collateral", stage, figure: sat(loan.collateral) }));
  }
  return [rows.length > 0 && card(h("h2", "", loan?.collateral ? "Stablecoins and loan" : "Stablecoins"), ...rows)];
}

/**
 * @param {HTMLElement} root
 * @param {import("./state.mjs").Session} session
 */
function activity(root, session) {
  const deposits = session.deposits
    .filter((it) => it.missing_blocks !== 0)
    .map((deposit) => {
      const { amount_sat, credit_sat, missing_blocks } = deposit;
      const awaited = missing_blocks ? pluralize(missing_blocks, "bitcoin block") : "the operators";
      const stage = isStranded(deposit) ? "Will not arrive: take it back" : `Waits for ${awaited}`;
      return activityRow({
        link: "#deposit",
        icon: "deposit",
        title: "Deposit",
        stage,
        change: fromSat(credit_sat ?? amount_sat),
      });
    });
  const pending = {
    link: `#entry?nonce=${session.newest?.nonce}`,
    title: "Your transaction",
    stage: "Waits for a block",
  };
  const rows = [
    ...deposits,
    ...(session.hasPending ? [activityRow({ ...pending, icon: "clock" })] : []),
    ...activityItems(session).map(activityRow),
  ];
  const hasUsedCoins = session.entries.length > 0 || session.balance > 0n || deposits.length > 0 || session.hasPending;
  const isNew = session.newest && !session.isPruned && !hasUsedCoins;
  const empty = h(
    "div",
    "empty",
    h("p", "soft", rows.length > 0 ? "You have no coins yet." : "Nothing has happened yet."),
    h("a", { class: "button primary", href: "#deposit" }, "Make your first deposit"),
  );
  return [
    ...refundOffers(root, session),
    ...rows,
    isNew && empty,
    session.horizon > 0 && secondaryButton("Show older", () => session.readOlder()),
    session.isPruned &&
      h("p", "soft small", "The operator's node keeps no older states, so earlier activity is missing here."),
  ];
}
