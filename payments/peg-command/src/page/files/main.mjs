// The page's shell and its hash router.

import { borrow } from "./borrow.mjs";
import { accountView, connectView, reconnect } from "./connect.mjs";
import { deposit } from "./deposit.mjs";
import { abbreviate, h, icon, notice, setChildren } from "./dom.mjs";
import { entry } from "./entry.mjs";
import { home } from "./home.mjs";
import { LIQUIDATION_LTV, MAX_LTV, loanToValue } from "./market.mjs";
import { stablecoin } from "./money.mjs";
import { pay } from "./pay.mjs";
import { privateBalance } from "./private.mjs";
import { request } from "./request.mjs";
import { reserves } from "./reserves.mjs";
import { hasFinality, settings } from "./server.mjs";
import { live, pollForever, redraw, state } from "./state.mjs";
import { discover } from "./wallets.mjs";
import { withdraw } from "./withdraw.mjs";

/** @type {Map<string, import("./state.mjs").View>} */
const VIEWS = new Map(
  Object.entries({ home, pay, request, deposit, withdraw, entry, money: stablecoin, account: accountView }),
);
if (settings.market) VIEWS.set("borrow", borrow);
if (settings.pool) VIEWS.set("private", privateBalance);
/** @type {import("./dom.mjs").Icon[]} */
const MENU = ["home", "pay", "request", "deposit", "withdraw", "borrow", "private", "reserves"];

function route() {
  const [, name, query] = /^#?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { name: VIEWS.has(name) || name === "reserves" ? name : "home", query: new URLSearchParams(query) };
}

function renderRoute() {
  const [{ name, query }, { session }] = [route(), state];
  // Each view gets a new element, so that a late answer to an earlier view changes nothing.
  const root = h("main", { "data-view": session || name === "reserves" ? name : "connect" });
  if (name === "reserves") reserves(root);
  else if (session) VIEWS.get(name)?.(root, session, query);
  else connectView(root);
  document.querySelector("main")?.replaceWith(root);
  redraw();
  const title = root.querySelector("h1");
  document.title = `${title?.textContent} · Warpline wallet`;
  title?.focus({ preventScroll: true });
  scrollTo(0, 0);
}

function menu() {
  return MENU.filter((it) => VIEWS.has(it) || it === "reserves").map((name) => {
    const attributes = { href: `#${name}`, class: name, "aria-current": route().name === name && "page" };
    return h("a", attributes, icon(name), name.charAt(0).toUpperCase() + name.slice(1));
  });
}

function accountChip() {
  const { session } = state;
  const name = session?.wallet.isTest ? session.wallet.name : abbreviate(session?.account ?? "");
  return [
    settings.network !== "bitcoin" &&
      h("span", { class: "badge", title: "The coins of this network have no value." }, settings.network),
    session && h("a", { class: "chip", href: "#account" }, icon("wallet"), name),
  ];
}

function warnings() {
  const { problem, status, session } = state;
  const ratio = session?.loan ? loanToValue(session.loan) : 0n;
  return [
    // The Borrow view has its own warning, beside the figures.
    ratio > MAX_LTV &&
      route().name !== "borrow" &&
      notice(
        "bad",
        `Your debt is ${ratio} % of your collateral. Above ${LIQUIDATION_LTV} %, anybody can liquidate the loan. `,
        h("a", { href: "#borrow" }, "Repay, or add collateral"),
      ),
    problem && notice("warn", `${problem} The figures may be out of date. The page keeps trying.`),
    hasFinality &&
      status?.stalled &&
      notice(
        "warn",
        "The operators confirm no new blocks at the moment, so payments wait, and balances may be old.",
        settings.market && " A loan can still be liquidated.",
      ),
    status?.is_stopped && notice("bad", "The operators have stopped deposits and withdrawals. Do not deposit."),
  ];
}

document.getElementById("top")?.append(live(accountChip));
document.getElementById("content")?.prepend(live(warnings, { role: "status" }));
const navigation = document.getElementById("menu");
if (navigation) setChildren(navigation, live(menu));
addEventListener("hashchange", renderRoute);
// A link to the present view starts it again, for example after a review.
addEventListener("click", ({ target }) => {
  if (target instanceof Element && target.closest("a")?.href === location.href) renderRoute();
});
discover(() => {
  redraw();
  reconnect();
});
renderRoute();
reconnect();
pollForever();
