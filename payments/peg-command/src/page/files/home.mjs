// The balance and the activity.

import { items, row } from "./activity.mjs";
import { SAT, btc, decimal, fromSat } from "./amounts.mjs";
import { card, counted, fill, h, icon, minor, notice } from "./dom.mjs";
import { overdue } from "./entry.mjs";
import { ratio, roundDebt } from "./market.mjs";
import { cover } from "./reserves.mjs";
import { hasFinality } from "./server.mjs";
import { live, state } from "./state.mjs";
import { money } from "./tokens.mjs";

/** @type {import("./dom.mjs").Icon[]} */
const ACTIONS = ["deposit", "pay", "request", "withdraw"];

/** @type {import("./state.mjs").View} */
export function home(root, session) {
  const balance = () => [
    h(
      "p",
      "figure",
      h("span", { id: "balance" }, session.newest ? decimal(session.balance, SAT.scale, 0, 0) : "…"),
      h("span", "unit", " sat"),
    ),
    h("p", "", session.newest ? btc(session.balance) : "\u00a0"),
  ];
  const actions = ACTIONS.map((name) =>
    h("a", { href: `#${name}` }, h("span", "mark", icon(name)), name.charAt(0).toUpperCase() + name.slice(1)),
  );
  fill(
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
      !hasFinality && notice("warn", "On this chain, the sequencer can undo payments until Bitcoin anchors them. That can take a week."),
      live(() => activity(root, session)),
    ),
    h(
      "section",
      "card summary",
      h("h2", "", "Reserves"),
      live(() => (state.status ? cover(state.status) : [])),
      h("a", { href: "#reserves" }, "See whom you trust"),
    ),
  );
}

/** @param {import("./state.mjs").Session} session */
function holdings({ tokens, loan }) {
  const rows = tokens.map((it) =>
    row({ link: `#money?token=${it.address}`, icon: "wallet", title: it.name, cash: money(it, it.balance) }),
  );
  if (loan?.debt) {
    const stage = `Loan to value ${ratio(loan)} %${loan.isOld ? ", from old figures" : ""}`;
    rows.push(row({ link: "#borrow", icon: "borrow", title: "Your debt", stage, cash: money(loan, -roundDebt(loan)) }));
  }
  return [rows.length > 0 && card(h("h2", "", "Stablecoins"), ...rows)];
}

/**
 * @param {HTMLElement} root
 * @param {import("./state.mjs").Session} session
 */
function activity(root, session) {
  const deposits = session.deposits
    .filter((it) => it.missing_blocks !== 0)
    .map(({ amount_sat, credit_sat, missing_blocks }) => {
      const stage = `Waits for ${missing_blocks ? counted(missing_blocks, "bitcoin block") : "the operators"}`;
      return row({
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
    ...(session.hasPending ? [row({ ...pending, icon: "clock" })] : []),
    ...items(session).map(row),
  ];
  const empty = h(
    "div",
    "empty",
    h("p", "soft", "Nothing has happened yet."),
    h("a", { class: "button primary", href: "#deposit" }, "Make your first deposit"),
  );
  return [
    ...overdue(root, session),
    ...rows,
    rows.length === 0 && session.newest && !session.isPruned && empty,
    session.hasOlder && minor("Show older", () => session.readOlder()),
    session.isPruned &&
      h("p", "soft small", "The operator's node keeps no older states, so earlier activity is missing here."),
  ];
}
