// One stablecoin: its balance, its movements, and payments with it.

import { activityItems, activityRow } from "./activity.mjs";
import { card, copyable, factList, form, h, heading, notice, setChildren } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { duplicateWarning, readMovements, startPolling } from "./movements.mjs";
import { testRecipients } from "./pay.mjs";
import { checkInvoice, invoiceFacts, readReceiver } from "./receivers.mjs";
import { review } from "./review.mjs";
import { encode, fetchJson } from "./server.mjs";
import { live, refresh } from "./state.mjs";
import { saveLocal } from "./storage.mjs";
import { formatToken, formatTokenExact, readHoldings } from "./tokens.mjs";
import { signTyped } from "./wallets.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./tokens.mjs").Holding} Holding
 * @typedef {Awaited<ReturnType<typeof readReceiver>>} Receiver
 */

const EIP3009_TYPE =
  "TransferWithAuthorization(address from,address to,uint256 value,uint256 validAfter,uint256 validBefore,bytes32 nonce)";

/** @type {import("./state.mjs").View} */
export function stablecoin(root, session, query) {
  const balance = h("div", "stack");
  const forms = h("div", "stack");
  const movements = () => {
    const items = activityItems(session).filter(({ cash }) => cash.some(({ token }) => token.address === query.get("token")));
    return [h("h2", "", "Latest movements"), ...items.map(activityRow), h("a", { href: "#home" }, "See all activity")];
  };
  const history = card(live(movements));
  const read = async () => {
    const token = (await readHoldings(session.account)).find((it) => it.address === query.get("token"));
    if (!token) throw new Error("The operator does not offer this token.");
    return token;
  };
  let shownBalance = -1n;
  const errorText = startPolling(root, async () => {
    const token = await read();
    if (token.balance === shownBalance) return;
    setChildren(balance, card(h("h2", "", token.name), h("p", "figure", formatToken(token, token.balance))));
    if (!forms.firstChild) setChildren(forms, ...payForm(token));
    await refresh();
    shownBalance = token.balance;
  });
  /** @param {Holding} token */
  const payForm = ({ address, unit }) => {
    const to = textField("To", "Account or link of an invoice");
    const amount = amountField("Amount", {
      units: [unit],
      maxButton: { label: "Everything", amount: async () => (await read()).balance },
    });
    to.input.value = query.get("to") ?? "";
    const next = async () =>
      pay(root, session, await read(), await readReceiver(to.input.value, address, amount, session.account));
    return [
      card(form("Review", next, to.element, amount.element)),
      testRecipients(session, (it) => (to.input.value = it), false),
    ];
  };
  setChildren(
    root,
    heading("Stablecoin", "Pay a friend or a shop. Some shops pay the network fee for you."),
    errorText,
    balance,
    forms,
    history,
  );
}

/** @type {(root: HTMLElement, session: Session, token: Holding, receiver: Receiver) => Promise<void>} */
async function pay(root, session, token, receiver) {
  const { account, value, sponsor, name, text } = receiver;
  const [amount, next] = [formatTokenExact(token, value), `money?token=${token.address}`];
  if (value > token.balance)
    throw new Error(`This needs ${amount}, and you have ${formatToken(token, token.balance)}.`);
  const notes = [
    copyable("To the account", account),
    duplicateWarning(await readMovements(session.account, token.address), receiver),
  ];
  if (!sponsor) {
    const steps = [{ name: "Pay", to: token.address, data: encode("transfer(address,uint256)", account, value) }];
    const texts = { title: "Review the payment", amount, action: "Pay now", facts: invoiceFacts(receiver), notes };
    const before = () => checkInvoice(receiver);
    return review(root, session, { ...texts, steps, label: { name, text }, isSpending: true, before });
  }
  const confirm = async () => {
    await checkInvoice(receiver);
    const [from, { url, valid_before, nonce }] = [session.account, sponsor];
    const message = { from, to: account, value: String(value), validAfter: 0, validBefore: valid_before, nonce };
    const signature = await signTyped(session, token, EIP3009_TYPE, message);
    const { transaction } = await fetchJson(url, { token: token.address, from, signature }, "shop");
    saveLocal(`label ${transaction}`, { name, text });
    await refresh();
    show(
      "Paid",
      notice("good", "The shop has sent your payment."),
      h("a", { class: "button", href: `#${next}` }, "Done"),
    );
  };
  /** @type {(title: string, ...rest: import("./dom.mjs").Child[]) => void} */
  const show = (title, ...rest) => {
    const terms = factList(...invoiceFacts(receiver), ["Network fee", "paid by the shop"]);
    setChildren(root, heading(title), card(h("p", "figure centre", amount), terms, ...rest));
    root.querySelector("h1")?.focus();
  };
  show(
    "Review the payment",
    ...notes,
    form("Pay now", confirm),
    h("a", { class: "button quiet", href: `#${next}` }, "Back"),
  );
}
