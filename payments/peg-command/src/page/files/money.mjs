// One stablecoin: its balance, its movements, and payments with it.

import { card, copyable, facts, fill, form, h, heading, notice } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { keepUpdating, readMovements, repetition, rows } from "./movements.mjs";
import { samples } from "./pay.mjs";
import { checkTime, readReceiver, subject } from "./receivers.mjs";
import { review } from "./review.mjs";
import { ask, encode } from "./server.mjs";
import { refresh } from "./state.mjs";
import { exactly, money, readHoldings } from "./tokens.mjs";
import { signTyped } from "./wallets.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./tokens.mjs").Holding} Holding
 * @typedef {Awaited<ReturnType<typeof readReceiver>>} Receiver
 */

const TRANSFER =
  "TransferWithAuthorization(address from,address to,uint256 value,uint256 validAfter,uint256 validBefore,bytes32 nonce)";

/** @type {import("./state.mjs").View} */
export function stablecoin(root, session, query) {
  const [balance, forms, history] = [h("div", "stack"), h("div", "stack"), h("div", "stack")];
  const read = async () => {
    const token = (await readHoldings(session.account)).find((it) => it.address === query.get("token"));
    if (!token) throw new Error("The operator does not offer this token.");
    return token;
  };
  let shown = -1n;
  const problem = keepUpdating(root, async () => {
    const token = await read();
    if (token.balance === shown) return;
    fill(balance, card(h("h2", "", token.name), h("p", "figure", money(token, token.balance))));
    if (!forms.firstChild) fill(forms, ...payForm(token));
    fill(history, card(...rows(token, await readMovements(session.account, token.address), "your private balance")));
    shown = token.balance;
  });
  /** @param {Holding} token */
  const payForm = ({ address, unit }) => {
    const to = textField("To", "Account or link of an invoice");
    const amount = amountField("Amount", { units: [unit], most: ["Everything", async () => (await read()).balance] });
    to.input.value = query.get("to") ?? "";
    const next = async () =>
      pay(root, session, await read(), await readReceiver(to.input.value, address, amount, session.account));
    return [card(form("Review", next, to.element, amount.element)), samples(session, (it) => (to.input.value = it), false)];
  };
  fill(root, heading("Stablecoin", "Pay a friend or a shop. Some shops pay the network fee for you."), problem, balance, forms, history);
}

/** @type {(root: HTMLElement, session: Session, token: Holding, receiver: Receiver) => Promise<void>} */
async function pay(root, session, token, receiver) {
  const { account, value, sponsor, name, text } = receiver;
  const [amount, next] = [exactly(token, value), `money?token=${token.address}`];
  if (value > token.balance) throw new Error(`This needs ${amount}, and you have ${money(token, token.balance)}.`);
  const notes = [copyable("To the account", account), repetition(await readMovements(session.account, token.address), receiver)];
  if (!sponsor) {
    const steps = [{ name: "Pay", to: token.address, data: encode("transfer(address,uint256)", account, value) }];
    const texts = { title: "Review the payment", amount, action: "Pay now", facts: subject(receiver), notes };
    const before = async () => checkTime(receiver);
    return review(root, session, { ...texts, steps, label: { name, text }, isSpending: true, before, next });
  }
  const confirm = async () => {
    const [from, { url, valid_before, nonce }] = [session.account, sponsor];
    const message = { from, to: account, value: String(value), validAfter: 0, validBefore: valid_before, nonce };
    await ask(url, { token: token.address, from, signature: await signTyped(session, token, TRANSFER, message) }, "shop");
    await refresh();
    show("Paid", notice("good", "The shop has sent your payment."), h("a", { class: "button", href: `#${next}` }, "Done"));
  };
  /** @type {(title: string, ...rest: import("./dom.mjs").Child[]) => void} */
  const show = (title, ...rest) => {
    const terms = facts(...subject(receiver), ["Network fee", "paid by the shop"]);
    fill(root, heading(title), card(h("p", "figure centre", amount), terms, ...rest));
    root.querySelector("h1")?.focus();
  };
  show("Review the payment", ...notes, form("Pay now", confirm), h("a", { class: "button quiet", href: `#${next}` }, "Back"));
}
