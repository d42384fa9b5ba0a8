// The private balance in a confidential pool (ConfidentialMoney.sol).

import { card, copyable, facts, fill, form, h, heading, minor, notice } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { keepUpdating, readMovements, repetition, rows } from "./movements.mjs";
import { samples } from "./pay.mjs";
import { openProver } from "./prover.mjs";
import { checkTime, readReceiver, subject } from "./receivers.mjs";
import { ask, encode, rpc, settings, view, words } from "./server.mjs";
import { reviewCalls, sponsorForm } from "./sponsor.mjs";
import { exactly, tokenOf } from "./tokens.mjs";
import { derive, downloadLink, importForm, randomHex, withNewKey } from "./viewkey.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./review.mjs").Step} Step
 * @typedef {{ session: Session, token: import("./tokens.mjs").Token, prover: import("./prover.mjs").Prover, secret: string, isVersion2: boolean }} Purse
 */

const POOL = settings.pool ?? "";
/**
 * The usual gas of calls that follow another step.
 * @type {import("./review.mjs").Budget[]}
 */
const [DEPOSIT_GAS, SPEND_GAS, REPLACE_GAS] = [
  [180_000n, 700_000n],
  [700_000n, 1_300_000n],
  [800_000n, 1_500_000n],
];
const COMMON = { facts: [], isSpending: true, next: "private" };
const PUBLIC = "Everybody can see this amount. A round amount tells less about your payments.";

/** @type {WeakMap<Session, Purse>} */
const unlocked = new WeakMap();

/** The first word is the public key, or 0. @type {(account: string, block?: string) => Promise<bigint[]>} */
const holdingOf = async (account, block = "latest") =>
  words((await rpc("eth_call", { to: POOL, data: encode("holdingOf(address)", account) }, block)).slice(2));
/** @type {(purse: Purse, holding: bigint[]) => bigint} */
const total = ({ prover }, holding) => prover("available", holding)[0] + prover("pending", holding)[0];
/** @param {Purse} purse */
const publicBalance = async ({ session, token }) => (await view(token.address, "balanceOf(address)", session.account))[0];
/** @param {Purse} purse */
async function movements({ session, prover, isVersion2 }) {
  const earlier = isVersion2 ? (await view(POOL, "earlierKeysOf(address)", session.account)).slice(2) : [];
  return readMovements(session.account, POOL, (it, isReceived) => prover(isReceived ? "received" : "sent", [...words(it.slice(2)), ...earlier])[0]);
}

/** @type {import("./state.mjs").View} */
export function privateBalance(root, session, query) {
  const title = heading("Private", "Only you, the other side and the auditor see these amounts. Everybody sees who pays whom.");
  const purse = unlocked.get(session);
  if (!purse) {
    const text = h("p", "", "Your wallet's signature gives this page the key that reads your private balance, in any browser.");
    const byFile = h("details", "card", h("summary", "", "Import a view key"), importForm("Use this file", (it) => unlock(root, session, it)));
    return fill(root, title, card(text, form("Unlock", () => unlock(root, session))), byFile);
  }
  const [balance, forms, history] = [h("div", "stack"), h("div", "stack"), h("div", "stack")];
  let shown = "";
  const problem = keepUpdating(root, async () => {
    const [holding, open] = await Promise.all([holdingOf(session.account, settings.block_tag), publicBalance(purse)]);
    if (shown === String([holding, open])) return;
    if (holding[0] === 0n) {
      fill(balance, card(h("p", "", "You need one transaction before you can receive."), form("Set up", () => register(root, purse))));
    } else {
      const figure = h("p", { class: "figure", id: "private" }, exactly(purse.token, total(purse, holding)));
      fill(balance, card(h("h2", "", "Private balance"), figure, facts(["Public balance", exactly(purse.token, open)])));
      if (!forms.firstChild) fill(forms, ...payForm(root, purse, query.get("to") ?? ""), moveForm(root, purse), keyCard(root, purse));
      fill(history, card(...rows(purse.token, await movements(purse), "your public balance")));
    }
    shown = String([holding, open]);
  });
  fill(root, title, problem, balance, forms, history, purse.isVersion2 && sponsorForm());
}

/** @type {(root: HTMLElement, session: Session, imported?: string) => Promise<void>} */
async function unlock(root, session, imported) {
  const [token, [key], version] = await Promise.all([tokenOf(POOL, "token()"), holdingOf(session.account), ask("wallet/pool-version", {})]);
  const isVersion2 = version >= 2;
  /** @param {string} secret */
  const use = async (secret) => {
    const prover = await openProver(secret);
    if (key !== 0n && key !== prover("registration")[0]) {
      throw new Error(imported ? "This is not the present view key of your account." : "This wallet gives another key. Use the wallet app that set up this balance, or import the view key.");
    }
    unlocked.set(session, { session, token, prover, secret, isVersion2 });
    if (root.isConnected) dispatchEvent(new HashChangeEvent("hashchange"));
  };
  if (key === 0n && imported) throw new Error("This account has no private balance yet. Choose Unlock.");
  if (key === 0n) return withNewKey(root, session, 0n, use);
  const [seed] = isVersion2 ? await view(POOL, "statusOf(address)", session.account) : [0n];
  await use(imported ?? (await derive(session, seed)));
}

/** @type {(root: HTMLElement, purse: Purse) => HTMLElement} */
function keyCard(root, purse) {
  const link = h("div", "stack");
  const choices = [minor("Export", () => fill(link, downloadLink(purse.secret))), purse.isVersion2 && minor("Replace", () => replaceKey(root, purse))];
  const text = h("p", "soft", "This key reads your amounts. It cannot spend without your wallet.");
  return card(h("h2", "", "View key"), text, h("div", "choices", ...choices), link);
}

/** @type {(root: HTMLElement, purse: Purse) => Promise<void>} */
function replaceKey(root, purse) {
  const { session, token, prover } = purse;
  const seed = BigInt(randomHex(32));
  return withNewKey(root, session, seed, async (secret) => {
    const prepare = async () => {
      const [[auditor], holding] = await Promise.all([view(POOL, "auditor()"), holdingOf(session.account)]);
      const proven = prover("handOver", [...words(secret.slice(2)), auditor, ...holding]);
      // The new key with its proof has three words. The seed and the wrapped old key follow.
      return withProof("replaceKey(bytes32[3],bytes32,bytes32,bytes)", proven.slice(0, 3), [seed, ...proven.slice(3)]);
    };
    const steps = [
      { name: "Pause payments to you", to: POOL, data: encode("beginKeyChange()") },
      { name: "Replace the key", to: POOL, gas: REPLACE_GAS, prepare },
    ];
    const notes = ["Your balance stays hidden. The old key still reads the past, but no later payment. A shop of yours needs the new key."];
    const after = async () => unlocked.set(session, { ...purse, secret, prover: await openProver(secret) });
    await reviewCalls(root, session, { ...COMMON, title: "Replace the view key", amount: token.name, action: "Confirm", notes, steps, after });
  });
}

/** @type {(root: HTMLElement, purse: Purse) => Promise<void>} */
function register(root, { session, token, prover }) {
  const steps = [{ name: "Set up", to: POOL, data: encode("register(bytes32[3])", ...prover("registration")) }];
  const notes = [notice("warn", "The pool's contract is not audited. If you lose your wallet, nobody can recover this money.")];
  return reviewCalls(root, session, { ...COMMON, title: "Set up a private balance", amount: token.name, action: "Confirm", notes, steps });
}

/**
 * The steps that spend `value`. The proof must wait if received money is collected first.
 * @param {Purse} purse
 * @param {bigint} value
 * @param {string} name
 * @param {(holding: bigint[]) => string} call
 * @returns {Promise<Step[]>}
 */
async function spend(purse, value, name, call) {
  const { session, token } = purse;
  const holding = await holdingOf(session.account);
  const all = total(purse, holding);
  if (value > all) throw new Error(`This needs ${exactly(token, value)}, and your private balance is ${exactly(token, all)}.`);
  // The last four words are the pending money. To collect it only when it is needed would publish a bound on `value`.
  if (holding.slice(-4).every((it) => it === 0n)) return [{ name, to: POOL, data: call(holding) }];
  const prepare = async () => call(await holdingOf(session.account));
  return [
    { name: "Collect what you have received", to: POOL, data: encode("collect()") },
    { name, to: POOL, gas: SPEND_GAS, prepare },
  ];
}

/** @type {(name: import("./server.mjs").Signature, first: (bigint | string)[], proven: bigint[]) => string} */
const withProof = (name, first, [copy, rest, ...proof]) =>
  encode(name, ...first, copy, rest, 32 * (first.length + 3), 32 * proof.length, ...proof);

/** @type {(root: HTMLElement, purse: Purse, text: string) => import("./dom.mjs").Child[]} */
function payForm(root, purse, text) {
  const { session, token, prover } = purse;
  const [to, amount] = [textField("To", "Account or link of an invoice"), amountField("Amount to pay", { units: [token.unit] })];
  to.input.value = text;
  const next = async () => {
    const receiver = await readReceiver(to.input.value, POOL, amount, session.account);
    const { account, tag, value } = receiver;
    const [[key], [auditor], earlier] = await Promise.all([holdingOf(account), view(POOL, "auditor()"), movements(purse)]);
    if (key === 0n) throw new Error("The receiver has no private balance yet. Ask them to open Private on this page.");
    await reviewCalls(root, session, {
      ...COMMON,
      title: "Review the private payment",
      amount: exactly(token, value),
      action: "Pay now",
      facts: subject(receiver),
      notes: [copyable("To the account", account), repetition(earlier, receiver)],
      steps: await spend(purse, value, "Pay", (holding) =>
        withProof("pay(address,bytes32,bytes32[2],bytes)", [account, tag], prover("pay", [key, auditor, ...holding], value)),
      ),
      before: async () => checkTime(receiver),
    });
  };
  const fields = form("Review", next, to.element, amount.element);
  return [card(h("h2", "", "Pay privately"), fields), samples(session, (it) => (to.input.value = it), false)];
}

/** @type {(root: HTMLElement, purse: Purse) => HTMLElement} */
function moveForm(root, purse) {
  const { session, token, prover } = purse;
  const amount = amountField("Amount to move", { units: [{ ...token.unit, decimals: token.unit.scale }] });
  /** @type {(title: string, plan: (value: bigint) => Promise<Step[]>) => HTMLElement} */
  const button = (title, plan) =>
    minor(title, async () => {
      const value = amount.read();
      const texts = { title, amount: exactly(token, value), action: "Confirm", notes: [PUBLIC] };
      await reviewCalls(root, session, { ...COMMON, ...texts, steps: await plan(value) });
    });
  const deposit = button("Make private", async (value) => {
    const open = await publicBalance(purse);
    if (value > open) throw new Error(`Your public balance is ${exactly(token, open)}.`);
    return [
      { name: "Allow the pool to take the money", to: token.address, data: encode("approve(address,uint256)", POOL, value) },
      { name: "Deposit", to: POOL, data: encode("deposit(uint48)", value), gas: DEPOSIT_GAS },
    ];
  });
  const withdraw = button("Make public", (value) =>
    spend(purse, value, "Withdraw", (it) => withProof("withdraw(uint48,bytes32[2],bytes)", [value], prover("withdraw", it, value))),
  );
  return card(h("h2", "", "Move your own money"), amount.element, h("div", "choices", deposit, withdraw));
}
