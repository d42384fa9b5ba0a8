// Payments to an account, to a shop and to a Lightning invoice.

import { fromSat, sat, wholeSat } from "./amounts.mjs";
import { card, copyable, date, form, h, heading, notice, secondaryButton, setChildren, testnetPanel } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { checkInvoice, checkReceiver, invoiceFacts, invoiceUrl, readInvoice, readRequest } from "./receivers.mjs";
import { MARK_LIMIT } from "./request.mjs";
import { review, spendable } from "./review.mjs";
import { fetchJson, settings } from "./server.mjs";
import { REFUNDED, UNKNOWN, live, refresh } from "./state.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 *
 * @typedef {object} Payee The payee as the operator has parsed it.
 * @property {"account" | "lightning" | "bitcoin" | "shop"} kind
 * @property {string} account
 * @property {string | null} value
 * @property {string | null} text
 * @property {string} bolt11
 * @property {string} hash
 * @property {number} amount_msat
 *
 * @typedef {Payee & import("./receivers.mjs").Shop} Destination A payee, with the details of a shop's invoice.
 */

/**
 * Upper bounds for the gas of a payment to a wallet, which may be new, and of a swap's refund.
 * @type {import("./review.mjs").GasBudget[]}
 */
const [PAYMENT_GAS, REFUND_GAS] = [
  [22_000n, 265_000n],
  [70_000n, 110_000n],
];
/** For this long, in seconds, the page warns of an equal payment. */
const DUPLICATE_WINDOW_S = 24 * 3600;
/** How long the hub may still know an order, in seconds. */
const ORDER_TTL_S = 3600n;

/** @type {import("./state.mjs").View} */
export function pay(root, session, query) {
  const to = textField("To", "Account, payment link or Lightning invoice", 3);
  const amount = amountField("Amount", {
    maxButton: { label: "Everything", amount: () => spendable(session, PAYMENT_GAS) },
  });
  to.input.value = query.get("to") ?? "";
  const submit = async () => {
    if (!to.input.value.trim()) throw new Error("Paste an account, a payment link or a Lightning invoice.");
    const destination = await readDestination(session, to.input.value);
    if (typeof destination === "string") return void (location.hash = destination);
    if (destination.kind === "bitcoin") {
      location.hash = `#withdraw?${new URLSearchParams({ to: to.input.value, amount: amount.isEmpty() ? "" : String(amount.read()) })}`;
      return;
    }
    const requested = requestedWei(destination);
    const value = requested || amount.read();
    const isOtherAmount = !amount.isEmpty() && amount.read() !== value - (value % MARK_LIMIT);
    if (isOtherAmount) throw new Error(`The request asks for ${sat(requested)}. Leave the amount empty.`);
    // The warnings about an earlier payment need the newest entries.
    await refresh(false);
    await (destination.kind === "lightning" ? payLightning : payAccount)(root, session, destination, value);
  };
  const hint = live(() => [
    h(
      "p",
      "soft small",
      `You have ${sat(wholeSat(session.balance))}. Leave the amount empty if the request names one.`,
    ),
  ]);
  const fields = form("Review", submit, to.element, amount.element, hint);
  /** @param {string} text */
  const enter = (text) => {
    to.input.value = text;
    to.input.focus();
  };
  const lead = `Pay a friend${settings.has_hub ? ", a shop or a Lightning invoice" : " or a shop"}. You see the fee before you confirm.`;
  setChildren(root, heading("Pay", lead), card(fields), testRecipients(session, enter));
  // A link with an amount needs no typing. Only the user's click sends a request to a shop.
  if (/^ethereum:.*[?&]value=/.test(to.input.value)) fields.dispatchEvent(new Event("submit"));
}

/**
 * @param {Session} session
 * @param {(text: string) => void} enter
 * @param {boolean} hasLightning
 */
export function testRecipients(session, enter, hasLightning = settings.has_hub) {
  const friend = settings.test_accounts.find((it) => it.toLowerCase() !== session.account.toLowerCase());
  const buttons = [
    friend && secondaryButton("A friend", () => enter(friend)),
    settings.has_faucet &&
      secondaryButton("The shop", async () => enter((await fetchJson("wallet/faucet/invoice", {})).link)),
    settings.has_faucet &&
      hasLightning &&
      secondaryButton("A Lightning invoice", async () =>
        enter((await fetchJson("wallet/faucet/lightning", {})).bolt11),
      ),
  ];
  return buttons.some(Boolean) && testnetPanel(h("p", "", "Fill in somebody to pay:"), h("div", "choices", ...buttons));
}

/**
 * Reads a destination. If only a stablecoin can pay it, this returns the URL fragment of that token's view.
 * @param {Session} session
 * @param {string} text
 * @returns {Promise<Destination | string>}
 */
async function readDestination(session, text) {
  /** @param {{ contract: string }} request */
  const viewOf = ({ contract }) =>
    `#${contract === settings.pool ? "private" : "money"}?${new URLSearchParams({ token: contract, to: text })}`;
  const [url, request] = [invoiceUrl(text), readRequest(text)];
  if (!url) return request ? viewOf(request) : fetchJson("wallet/destination", { text });
  const [{ shop, coins, lightning, requests }] = await Promise.all([readInvoice(url), refresh()]);
  const affordable = requests.find((it) =>
    session.tokens.some((token) => token.address === it.contract && token.balance >= it.value),
  );
  for (const paymentMethod of [coins, settings.has_hub && lightning].filter(Boolean)) {
    const found = await fetchJson("wallet/destination", { text: paymentMethod }).catch(() => undefined);
    if (!["account", "lightning"].includes(found?.kind)) continue;
    if (affordable && session.balance <= requestedWei(found)) return viewOf(affordable);
    return { ...found, ...shop, offer: paymentMethod };
  }
  if (requests.length > 0) return viewOf(affordable ?? requests[0]);
  throw new Error("The shop offers no payment method for this invoice on this chain. It may have expired.");
}

/** In wei, or 0 if the user chooses. @param {Destination} destination */
const requestedWei = ({ kind, amount_msat, value }) =>
  kind === "lightning" ? fromSat(amount_msat) / 1000n : BigInt(value ?? 0);

/** @type {(root: HTMLElement, session: Session, destination: Destination, value: bigint) => Promise<void>} */
async function payAccount(root, session, destination, value) {
  const { account, name, text } = destination;
  await checkReceiver(account, session.account);
  const duplicate = session.entries.find(
    (it) => it.other === account && BigInt(it.change) === -value && Date.now() / 1000 - it.time < DUPLICATE_WINDOW_S,
  );
  await review(root, session, {
    title: "Review the payment",
    amount: sat(value),
    action: duplicate ? "Pay a second time" : "Pay now",
    facts: invoiceFacts(destination),
    notes: [
      copyable("To the account", account),
      duplicate && notice("warn", `You paid the same amount to this account on ${date(duplicate.time)}.`),
      !name && h("p", "soft small", "A payment cannot be undone. An exchange on another chain does not see it."),
    ],
    steps: [{ name: "Pay", to: account, value }],
    label: { name, text },
    before: () => checkInvoice(destination),
  });
}

/** @type {(root: HTMLElement, session: Session, destination: Destination, value: bigint) => Promise<void>} */
async function payLightning(root, session, destination, value) {
  const { bolt11, hash, name, text } = destination;
  const swaps = [...session.swaps.values()].filter((it) => it.swap.terms.hash === hash);
  const earlier = swaps.filter((it) => it.state !== REFUNDED);
  if (earlier.some((it) => it.state !== UNKNOWN))
    throw new Error("You have paid this invoice, or its payment is under way. Look at your activity.");
  /** @type {import("./state.mjs").Swap} */
  const quoted = await fetchJson("wallet/quote", { account: session.account, bolt11 });
  // If the user has declined to fund the HTLC, the hub keeps that order for a while, and rejects other terms.
  const ordered = earlier.find(({ swap: { terms } }) => {
    const age = BigInt(quoted.terms.deadline) - BigInt(terms.deadline);
    return age < ORDER_TTL_S && BigInt(terms.amount) >= BigInt(quoted.terms.amount);
  });
  const swap = ordered?.swap ?? quoted;
  const fee = BigInt(swap.terms.amount) - value;
  const order = () => fetchJson("wallet/order", { bolt11, terms: swap.terms });
  await review(root, session, {
    title: "Review the Lightning payment",
    amount: sat(value),
    action: "Pay now",
    facts: [...invoiceFacts(destination), ["Hub fee", sat(fee)]],
    notes: [
      swaps.length > earlier.length &&
        notice("warn", "A payment of this invoice has failed. If the hub refuses another, ask for a new invoice."),
      fee > value / 50n + fromSat(100) && notice("warn", "The hub's fee is unusually high."),
      "The hub gets your coins only if it pays the invoice. If the payment fails, they come back at once. If the hub disappears, you can take them back after ten days.",
    ],
    steps: [{ name: "Lock the coins", to: settings.swap, value: BigInt(swap.terms.amount), data: swap.lock }],
    spareGas: REFUND_GAS,
    label: { name, text, value: String(value) },
    before: async () => {
      await checkInvoice(destination);
      await order();
      session.saveSwap(swap);
    },
    // The hub forgets an order if the user takes ten minutes in the wallet. It refuses one that it has paid.
    after: () => order().catch(() => {}),
  });
}
